"""Uploads by an HTML form: as boto3 presigns them, and as curl sends them."""

import json
import uuid

import pytest
import requests

from harness.expect import error
from harness.tools import make_file, run, sha256


def post(form, file=b"bar", **fields):
    return requests.post(
        form["url"], data=form["fields"] | fields, files={"file": ("a b.txt", file)}, timeout=60, allow_redirects=False
    )


def code(answer):
    return answer.text.partition("<Code>")[2].partition("</Code>")[0]


@pytest.mark.parametrize("size", [0, 1, 16 << 10, 1 << 20, (24 << 20) + 7])
def test_a_file_of_any_size_is_put_by_curl(s3, bucket, tmp_path, size):
    digest = make_file(tmp_path / "up", size)
    form = s3.generate_presigned_post(bucket, "dir/${filename}")
    fields = [part for name, value in form["fields"].items() for part in ("-F", f"{name}={value}")]
    answer = run("curl", "-sS", "--fail", "-w", "%{http_code}", *fields, "-F", f"file=@{tmp_path}/up", form["url"])
    assert answer.stdout == "204"
    s3.download_file(bucket, "dir/up", str(tmp_path / "down"))
    assert sha256(tmp_path / "down") == digest


def test_a_form_says_what_is_kept_and_what_is_answered(s3, bucket, service):
    fields = {"Content-Type": "text/x", "x-amz-meta-a": "b", "success_action_status": "201"}
    form = s3.generate_presigned_post(bucket, "k", fields, [{name: value} for name, value in fields.items()])
    answer = post(form)
    assert answer.status_code == 201 and f"<Key>k</Key>" in answer.text
    assert answer.headers["Location"] == f"{service.url}/{bucket}/k"
    head = s3.head_object(Bucket=bucket, Key="k")
    assert (head["ContentType"], head["Metadata"], head["ETag"]) == ("text/x", {"a": "b"}, answer.headers["ETag"])
    page = {"success_action_redirect": "http://page.example/done"}
    answer = post(s3.generate_presigned_post(bucket, "k", page, [page]))
    assert answer.status_code == 303
    assert answer.headers["Location"].startswith(f"http://page.example/done?bucket={bucket}&key=k&etag=%22")


def test_what_the_policy_of_a_form_does_not_allow_is_refused(s3, bucket):
    form = s3.generate_presigned_post(bucket, "k", Conditions=[["content-length-range", 2, 10]])
    for answer, expected in [
        (post(form, b"x"), (400, "EntityTooSmall")),
        (post(form, b"x" * 11), (400, "EntityTooLarge")),
        (post(form, b"x" * (20 << 20)), (400, "EntityTooLarge")),
        (post(form, acl="private"), (403, "AccessDenied")),
        (post(form, key="other"), (403, "AccessDenied")),
        (post(form, **{"x-amz-signature": "0" * 64}), (403, "SignatureDoesNotMatch")),
        (post(s3.generate_presigned_post(bucket, "k", ExpiresIn=-10)), (403, "AccessDenied")),
        (post(s3.generate_presigned_post(bucket, "k") | {"url": form["url"] + "-other"}), (403, "AccessDenied")),
        (post({"url": form["url"], "fields": {"key": "k"}}), (403, "AccessDenied")),
        (post({"url": form["url"], "fields": {"key": "k", "x": "x" * 30_000}}), (400, "MaxPostPreDataLengthExceeded")),
    ]:
        assert (answer.status_code, code(answer)) == expected, answer.text
    with error("404", 404):
        s3.head_object(Bucket=bucket, Key="k")
    assert post(form).status_code == 204


def test_who_signs_a_form_gives_what_it_may_do_itself(s3, bucket, cluster, service):
    stranger = service.client(cluster.add_user(f"form-{uuid.uuid4().hex[:8]}"))
    assert code(post(stranger.generate_presigned_post(bucket, "k"))) == "AccessDenied"
    policy = {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/open/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [policy]}))
    url = f"{service.url}/{bucket}"
    assert post({"url": url, "fields": {"key": "open/${filename}"}}).status_code == 204, "nobody needs a signature"
    assert code(post({"url": url, "fields": {"key": "closed"}})) == "AccessDenied"
    assert s3.get_object(Bucket=bucket, Key="open/a b.txt")["Body"].read() == b"bar"


def test_no_parameter_of_its_url_spares_a_form_a_condition(s3, bucket):
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    deny["Condition"] = {"Null": {"s3:x-amz-server-side-encryption": "true"}}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": deny}))
    form = s3.generate_presigned_post(bucket, "k")
    for query in "", "?uploadId=1":
        assert requests.post(form["url"] + query, data=form["fields"], files={"file": b"x"}, timeout=60).status_code == 403
