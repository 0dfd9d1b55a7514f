"""curl with --aws-sigv4, and with presigned URLs."""

import pytest

from harness.tools import make_file, run, sha256

# S3 demands the header of every upload; Debian's curl 7.88 does not send it by itself.
UNSIGNED = ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]


@pytest.fixture
def curl(service):
    user = f"{service.keys.access_key}:{service.keys.secret_key}"
    signed = ["curl", "-sS", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", user]
    return lambda *arguments, **options: run(*signed, *arguments, **options)


def test_put_get_head_list_and_delete(curl, service, bucket, tmp_path):
    digest = make_file(tmp_path / "file", 123_456)
    url = f"{service.url}/{bucket}/dir/file.bin"
    curl("--fail", *UNSIGNED, "-T", tmp_path / "file", url)
    curl("--fail", "-o", tmp_path / "down", url)
    assert sha256(tmp_path / "down") == digest
    head = curl("--fail", "--head", url).stdout.lower()
    assert "content-length: 123456" in head and "accept-ranges: bytes" in head
    part = curl("--fail", "-r", "100-199", "-o", tmp_path / "part", "-w", "%{http_code}", url).stdout
    assert part == "206"
    assert (tmp_path / "part").read_bytes() == (tmp_path / "file").read_bytes()[100:200]
    assert "<Key>dir/file.bin</Key>" in curl("--fail", f"{service.url}/{bucket}?list-type=2&prefix=dir%2F").stdout
    assert curl("-X", "DELETE", "-w", "%{http_code}", url).stdout == "204"
    assert "<Code>NoSuchKey</Code>" in curl(url).stdout


def test_the_error_for_an_upload_without_a_hash_gives_the_option_to_add(curl, service, bucket, tmp_path):
    (tmp_path / "file").write_text("data")
    upload = ["-T", tmp_path / "file", f"{service.url}/{bucket}/key"]
    # An empty value removes the header, which newer versions of curl add by themselves.
    error = curl("-H", "x-amz-content-sha256:", *upload).stdout
    assert "<Code>InvalidRequest</Code><Message>Missing required header for this request: x-amz-content-sha256" in error
    assert UNSIGNED[1] in error
    option = error.split("With curl, add ")[1].split("</Message>")[0]
    curl("--fail", *option.split(), *upload)
    assert curl("--fail", upload[-1]).stdout == "data"


@pytest.mark.needs("curl")
def test_an_upload_from_a_pipe_without_a_length_is_stored(curl, service, bucket):
    url = f"{service.url}/{bucket}/piped"
    answer = run(
        "sh", "-c",
        f"echo data | curl -sS --aws-sigv4 aws:amz:us-east-1:s3 --user '{service.keys.access_key}:"
        f"{service.keys.secret_key}' -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -T - {url}",
    ).stdout
    assert (answer, curl("--fail", url).stdout) == ("", "data\n")
    assert "<Code>MissingContentLength</Code>" in curl(*UNSIGNED, "-X", "PUT", url).stdout, "neither a length nor chunks"


def test_presigned_get_and_put(service, bucket, s3, tmp_path):
    digest = make_file(tmp_path / "file", 50_000)
    put = s3.generate_presigned_url("put_object", Params={"Bucket": bucket, "Key": "by curl"}, ExpiresIn=60)
    get = s3.generate_presigned_url("get_object", Params={"Bucket": bucket, "Key": "by curl"}, ExpiresIn=60)
    run("curl", "-sS", "--fail", "-T", tmp_path / "file", put)
    run("curl", "-sS", "--fail", "-o", tmp_path / "down", get)
    assert sha256(tmp_path / "down") == digest


def test_a_presigned_url_that_was_changed_or_has_expired_is_refused(service, bucket, s3):
    s3.put_object(Bucket=bucket, Key="key", Body=b"x")
    url = s3.generate_presigned_url("get_object", Params={"Bucket": bucket, "Key": "key"}, ExpiresIn=60)
    assert "<Code>SignatureDoesNotMatch</Code>" in run("curl", "-sS", url.replace("/key?", "/kez?")).stdout
    said = run("curl", "-sS", "--retry", 0, "--max-time", 5, url + "&nothing=").stdout
    assert "<Code>SignatureDoesNotMatch</Code>" in said
    import time

    url = s3.generate_presigned_url("get_object", Params={"Bucket": bucket, "Key": "key"}, ExpiresIn=1)
    time.sleep(2.1)
    said = run("curl", "-sS", url).stdout
    assert "<Code>AccessDenied</Code>" in said and "Request has expired" in said


def test_an_anonymous_request_is_denied(service, bucket):
    assert "<Code>AccessDenied</Code>" in run("curl", "-sS", f"{service.url}/{bucket}").stdout


def test_keys_come_from_the_raw_uri(curl, service, bucket, s3):
    for path, key in [
        ("a//b", "a//b"),
        ("a/../b", "a/../b"),
        ("a%2Fc", "a/c"),
        ("plus+plus", "plus+plus"),
        ("./dot", "./dot"),
        ("/lead", "/lead"),
    ]:
        curl("--fail", "--path-as-is", *UNSIGNED, "-X", "PUT", "-d", "x", f"{service.url}/{bucket}/{path}")
        assert s3.head_object(Bucket=bucket, Key=key)["ContentLength"] == 1, key


def test_a_resumed_upload_is_refused_and_leaves_the_object(curl, service, s3, bucket, tmp_path):
    file, url = tmp_path / "file", f"{service.url}/{bucket}/file"
    for size in (0, 123_456):
        make_file(file, size)
        # Without an offset, curl sends the whole file with its range.
        curl("--fail", *UNSIGNED, "-C", "-", "-T", file, url)
    upload = s3.create_multipart_upload(Bucket=bucket, Key="file")["UploadId"]
    for target in (url, f"{url}?partNumber=1&uploadId={upload}"):
        refusal = curl(*UNSIGNED, "-C", "100000", "-T", file, "-w", "%{http_code}", target).stdout
        assert refusal.endswith("400") and "Content-Range" in refusal and "multipart upload" in refusal
    form = s3.generate_presigned_post(bucket, "file")
    fields = [part for field in form["fields"].items() for part in ("--form-string", "=".join(field))]
    posted = run("curl", "-sS", "-H", "Content-Range: bytes 4-7/8", *fields, "-F", "file=tail", form["url"])
    assert "Content-Range" in posted.stdout
    assert "Parts" not in s3.list_parts(Bucket=bucket, Key="file", UploadId=upload)
    assert s3.get_object(Bucket=bucket, Key="file")["Body"].read() == file.read_bytes()
