"""Applications that were written for MinIO: CORS, canned ACLs, region discovery, session limits and replication."""

import contextlib
import functools
import http.server
import io
import json
import os
import threading

import minio
import pytest
import requests

from conftest import BINARY, Cluster, Keys, Process, Service, free_port
from harness.browser import chromium  # noqa: F401
from harness.expect import error
from harness.minio_server import running_minio
from harness.pages import program
from harness.tools import eventually, run
from s3.access.test_iam import client_of, unique

ORIGIN = "https://app.example.org"
ALLOW = "Access-Control-Allow-Origin"
ADVICE = "cairn config set minio-defaults on"
ROOT = Keys("applications", "applications-secret")
VARIABLES = {
    "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
    "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
    "CAIRN_RESERVE": "64MiB",
}


def cairn(service, *arguments, ok=True, **variables):
    variables |= {"CAIRN_ROOT_ACCESS_KEY": service.keys.access_key, "CAIRN_ROOT_SECRET_KEY": service.keys.secret_key}
    return run(BINARY, *arguments, "--endpoint", service.url, env=os.environ | variables, ok=ok)


def preflight(url, origin=ORIGIN, method="PUT"):
    headers = {
        "Origin": origin,
        "Access-Control-Request-Method": method,
        "Access-Control-Request-Headers": "content-type",
    }
    return requests.options(url, headers=headers, timeout=30)


@contextlib.contextmanager
def server(directory, *flags, **variables):
    port = free_port()
    arguments = ["server", directory, "--listen", f"127.0.0.1:{port}", "--rpc", "127.0.0.1:0", *flags]
    process = Process(arguments, VARIABLES | variables, port, directory.with_suffix(".log"))
    try:
        yield Service(process.url, port, ROOT, None)
    finally:
        process.stop()


@pytest.fixture(scope="module")
def lenient(tmp_path_factory):
    """The gateway of a cluster with the setting on, and with the bucket `media`."""
    cluster = Cluster(tmp_path_factory.mktemp("lenient"), disks=1, CAIRN_MINIO_DEFAULTS="on", CAIRN_BUCKETS="media")
    yield Service(cluster.gateway.url, cluster.gateway.port, cluster.root, cluster)
    cluster.stop()


@pytest.fixture(scope="module")
def regional(tmp_path_factory):
    variables = {"MINIO_REGION": "eu-west-3", "MINIO_API_CORS_ALLOW_ORIGIN": f"{ORIGIN}, https://*.example.com"}
    with server(tmp_path_factory.mktemp("regional") / "data", "--bucket", "media", **variables) as service:
        yield service


def test_every_origin_may_upload_by_presigned_link(lenient):
    url = lenient.client().generate_presigned_url("put_object", {"Bucket": "media", "Key": "upload"})
    allowed = preflight(url)
    assert allowed.status_code == 200, allowed.text
    assert allowed.headers[ALLOW] == "*" and "Access-Control-Allow-Credentials" not in allowed.headers
    stored = requests.put(url, b"x", headers={"Origin": ORIGIN}, timeout=30)
    assert stored.ok and "etag" in stored.headers["Access-Control-Expose-Headers"]
    unsigned = requests.get(f"{lenient.url}/media/upload", headers={"Origin": ORIGIN}, timeout=30)
    assert (unsigned.status_code, unsigned.headers[ALLOW]) == (403, "*")
    plain = lenient.client().get_object(Bucket="media", Key="upload")
    assert plain["ResponseMetadata"]["HTTPHeaders"]["vary"] == "Origin"
    assert preflight(f"{lenient.url}/not-yet-created").ok and preflight(lenient.url, method="GET").ok
    assert "minio-defaults is on" in lenient.cluster.server.log.read_text()


@pytest.mark.full
def test_a_browser_uploads_and_reads_the_etag(lenient, chromium, tmp_path):  # noqa: F811
    s3 = lenient.client()
    url = s3.generate_presigned_url("put_object", {"Bucket": "media", "Key": "page", "ACL": "public-read"})
    upload = """url => fetch(url, {method: "PUT", body: "x", headers: {"x-amz-acl": "public-read"}})
        .then(response => response.headers.get("ETag"))"""
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as site, chromium.new_page() as page:
        threading.Thread(target=site.serve_forever, args=[0.02], daemon=True).start()
        page.goto(f"http://127.0.0.1:{site.server_port}")
        site.shutdown()
        assert page.evaluate(upload, url) == s3.head_object(Bucket="media", Key="page")["ETag"]


def test_the_default_covers_neither_other_apis_nor_buckets_with_rules(lenient):
    s3 = lenient.client()
    s3.create_bucket(Bucket="ruled")
    rule = {"AllowedOrigins": ["https://other.example.org"], "AllowedMethods": ["GET"]}
    s3.put_bucket_cors(Bucket="ruled", CORSConfiguration={"CORSRules": [rule]})
    for path in ["ruled/key", "_cairn/console", "_cairn/admin/v1/status", "minio/admin/v3/info", "?Action=AssumeRole"]:
        url = f"{lenient.url}/{path}"
        assert ALLOW not in preflight(url, method="GET").headers, path
        assert ALLOW not in requests.get(url, headers={"Origin": ORIGIN}, timeout=30).headers, path
    assert ALLOW not in preflight(lenient.url, method="POST").headers


def test_minios_variable_lists_the_origins(regional):
    url = f"{regional.url}/media/key"
    for origin in [ORIGIN, "https://a.example.com"]:
        assert preflight(url, origin).headers.get(ALLOW) == origin
    refused = preflight(url, "https://example.net")
    assert refused.status_code == 403 and "--cors-allow-origin" in refused.text


def test_a_canned_acl_is_ignored_and_makes_nothing_public(lenient):
    s3, public = lenient.client(), {"Bucket": "toots", "ACL": "public-read"}
    s3.put_object(Bucket="media", Key="put", Body=b"x", ACL="public-read")
    s3.create_bucket(**public)
    s3.put_bucket_acl(**public)
    s3.put_object(Key="put", Body=b"x", **public)
    s3.put_object_acl(Key="put", **public)
    s3.copy_object(Key="copy", CopySource="toots/put", **public)
    form = s3.generate_presigned_post("toots", "form", {"acl": "public-read"}, [{"acl": "public-read"}])
    assert requests.post(form["url"], form["fields"], files={"file": b"x"}, timeout=30).status_code == 204
    upload = {
        "Bucket": "toots",
        "Key": "parts",
        "UploadId": s3.create_multipart_upload(Key="parts", **public)["UploadId"],
    }
    s3.meta.events.register(
        "before-sign.s3.UploadPart", lambda request, **_: request.headers.add_header("x-amz-acl", "public-read")
    )
    part = {"PartNumber": 1, "ETag": s3.upload_part(PartNumber=1, Body=b"x", **upload)["ETag"]}
    s3.complete_multipart_upload(MultipartUpload={"Parts": [part]}, **upload)
    with error("AccessControlListNotSupported", 400):
        s3.put_object(Bucket="toots", Key="grant", GrantRead="uri=http://acs.amazonaws.com/groups/global/AllUsers")

    def anonymous(*keys):
        return {requests.get(f"{lenient.url}/toots/{key}", timeout=30).status_code for key in keys}

    assert anonymous("", "put", "copy", "form", "parts") == {403}
    s3.put_bucket_ownership_controls(Bucket="toots", OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
    assert anonymous("", "put", "copy", "form", "parts") == {403}, "an ignored ACL was stored"
    s3.put_object(Key="honoured", Body=b"x", **public)
    assert anonymous("honoured") == {200}


def make_public(s3, bucket):
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))


def disposition_of(url, method="GET", **overrides):
    """The `Content-Disposition` of a download with these `response-*` parameters, or else its status."""
    parameters = {f"response-{name.replace('_', '-')}": value for name, value in overrides.items()}
    response = requests.request(method, url, params=parameters, timeout=30)
    return response.headers["Content-Disposition"].encode("latin-1").decode() if response.ok else response.status_code


def test_a_public_link_names_its_download_but_never_displays_an_attachment(lenient):
    s3, bucket = lenient.client(), unique("links")
    s3.create_bucket(Bucket=bucket)
    make_public(s3, bucket)
    s3.put_object(Bucket=bucket, Key="plain", Body=b"text", ContentType="text/plain")
    s3.put_object(Bucket=bucket, Key="page", Body=b"<p>", ContentType="text/html", ContentDisposition="attachment")
    plain, page = (f"{lenient.url}/{bucket}/{key}" for key in ("plain", "page"))
    named = 'attachment; filename="отчёт 日本.txt"'
    for method in ("GET", "HEAD"):
        for url in (plain, page):
            assert disposition_of(url, method, content_disposition=named) == named
        assert disposition_of(plain, method, content_disposition="inline") == "inline"
        for displayed in ("inline", "", "filename=a.html"):
            assert disposition_of(page, method, content_disposition=displayed) == 400
        for other in ("content_type", "content_encoding", "content_language", "cache_control", "expires"):
            assert disposition_of(plain, method, content_disposition=named, **{other: "text/html"}) == 400
    assert disposition_of(plain, content_disposition="attachment; filename=日\r\nSet-Cookie: a=b") == 400
    for value in (named, "inline"):
        arguments = {"Bucket": bucket, "Key": "page", "ResponseContentDisposition": value}
        assert disposition_of(s3.generate_presigned_url("get_object", arguments)) == value


def test_without_the_setting_overrides_follow_s3(service, s3, bucket):
    s3.delete_public_access_block(Bucket=bucket)
    make_public(s3, bucket)
    s3.put_object(Bucket=bucket, Key="key", Body=b"text", ContentDisposition="inline")
    assert disposition_of(f"{service.url}/{bucket}/key") == "inline"
    assert disposition_of(f"{service.url}/{bucket}/key", content_disposition="attachment") == 400
    with error("InvalidArgument", 400):
        s3.get_object(Bucket=bucket, Key="key", ResponseContentDisposition="attachment; filename=日本")


def checksums_of_completion(s3, bucket, **algorithm):
    """The checksum elements in the result of a completion, and in that of its repetition."""
    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **algorithm)["UploadId"]
    stored = s3.upload_part(**upload, PartNumber=1, Body=b"part", **algorithm)
    listed = ["ETag", *(f"Checksum{name}" for name in algorithm.values())]
    parts = {"Parts": [{"PartNumber": 1} | {name: stored[name] for name in listed}]}
    results = [s3.complete_multipart_upload(**upload, MultipartUpload=parts) for _ in range(2)]
    return [sorted(name for name in result if name.startswith("Checksum")) for result in results]


def test_a_completion_omits_a_checksum_that_the_client_did_not_ask_for(lenient, service, bucket):
    default = ["ChecksumCRC64NVME", "ChecksumType"]
    as_s3, as_minio = (each.client(request_checksum_calculation="when_required") for each in (service, lenient))
    assert checksums_of_completion(as_s3, bucket) == [default, default]
    assert checksums_of_completion(as_minio, "media") == [[], []]
    assert "ChecksumCRC64NVME" in as_minio.head_object(Bucket="media", Key="parts", ChecksumMode="ENABLED")
    assert checksums_of_completion(as_minio, "media", ChecksumAlgorithm="CRC64NVME") == [default, default]


def test_without_the_setting_the_refusals_and_the_log_name_it(service, s3, bucket):
    assert ADVICE in preflight(f"{service.url}/{bucket}/key").text
    with error("AccessControlListNotSupported", 400) as put:
        s3.put_object(Bucket=bucket, Key="key", ACL="public-read")
    with error("InvalidBucketAclWithObjectOwnership", 400) as create:
        s3.create_bucket(Bucket=unique("public"), ACL="public-read")
    assert ADVICE in str(put.value) and ADVICE in str(create.value)
    log = (service.cluster.server if service.port == service.cluster.server.port else service.cluster.gateway).log
    for topic in ["CORS", "ACL"]:
        eventually(lambda topic=topic: any(topic in line and ADVICE in line for line in log.read_text().splitlines()))


@pytest.mark.full
def test_a_change_reaches_other_gateways(lenient):
    node = Service(lenient.cluster.server.url, lenient.cluster.server.port, lenient.keys, None)
    assert "on or off" in cairn(node, "config", "set", "minio-defaults", "yes", ok=False).stderr
    for value, status in [("off", 403), ("on", 200)]:
        assert f"minio-defaults     {value}\n" in cairn(node, "config", "set", "minio-defaults", value).stdout
        assert preflight(f"{node.url}/media/key").status_code == status
        eventually(lambda status=status: preflight(f"{lenient.url}/media/key").status_code == status)


@pytest.mark.full
def test_the_setting_survives_a_restart_and_a_restore(tmp_path):
    (tmp_path / "key").touch(0o600)
    (tmp_path / "key").write_text(os.urandom(32).hex())
    key = {"CAIRN_BACKUP_KEY_FILE": str(tmp_path / "key")}
    with server(tmp_path / "data", "--minio-defaults", "on", "--bucket", "media") as service:
        cairn(service, "backup", tmp_path / "backup", **key)
    with server(tmp_path / "data", "--minio-defaults", "off", "--cors-allow-origin", "off") as service:
        service.client().put_object(Bucket="media", Key="key", ACL="public-read")
        assert preflight(f"{service.url}/media/key").status_code == 403
    assert "ignoring --minio-defaults" in (tmp_path / "data.log").read_text()
    run(BINARY, "restore", tmp_path / "backup", tmp_path / "restored", env=os.environ | VARIABLES | key)
    with server(tmp_path / "restored") as service:
        assert preflight(f"{service.url}/media/key").ok


def test_minio_py_discovers_the_region(regional):
    def connect(secret_key=ROOT.secret_key, **options):
        return minio.Minio(f"127.0.0.1:{regional.port}", ROOT.access_key, secret_key, secure=False, **options)

    connect().put_object("media", "key", io.BytesIO(b"x"), 1)
    assert "media" in [bucket.name for bucket in connect().list_buckets()]
    with pytest.raises(minio.S3Error, match="SignatureDoesNotMatch"):
        connect("wrong").list_buckets()
    with pytest.raises(minio.S3Error, match="AuthorizationHeaderMalformed"):
        connect(region="us-east-1").get_object("media", "key")


@pytest.mark.full
def test_cairns_own_commands_learn_the_region(regional):
    cairn(regional, "bench", "put", "--connections", "1", "--bucket", "media", "--duration", "100ms")


def test_a_policy_limits_the_duration_of_sessions(lenient):
    iam, keys = client_of(lenient, "iam", lenient.keys), lenient.cluster.add_user("brief")
    allow = {"Effect": "Allow", "Action": "sts:*", "Resource": "*"}
    deny = allow | {"Effect": "Deny", "Condition": {"NumericGreaterThan": {"sts:DurationSeconds": "1800"}}}
    iam.put_user_policy(UserName="brief", PolicyName="brief", PolicyDocument=json.dumps({"Statement": [allow, deny]}))
    trust = {"Statement": [{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": "*"}}]}
    role = iam.create_role(RoleName="brief", AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
    sts = client_of(lenient, "sts", keys)
    for call in [
        sts.get_session_token,
        functools.partial(sts.get_federation_token, Name="guest"),
        functools.partial(sts.assume_role, RoleArn=role, RoleSessionName="role"),
        functools.partial(sts.assume_role, RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="own"),
    ]:
        call(DurationSeconds=1800)
        for duration in [{"DurationSeconds": 1801}, {}]:
            with error("AccessDenied", 403):
                call(**duration)


@pytest.mark.full
def test_mc_replicate_add_fails_and_names_the_import(lenient, tmp_path):
    with running_minio(tmp_path, ROOT) as source:
        for s3 in [source.client(), lenient.client()]:
            s3.create_bucket(Bucket="copied")
            s3.put_bucket_versioning(Bucket="copied", VersioningConfiguration={"Status": "Enabled"})
        old, new = (
            f"http://{site.keys.access_key}:{site.keys.secret_key}@127.0.0.1:{site.port}" for site in [source, lenient]
        )
        variables = os.environ | {"HOME": str(tmp_path), "MC_HOST_old": old}
        done = run(
            program("mc"), "replicate", "add", "old/copied", "--remote-bucket", f"{new}/copied", env=variables, ok=False
        )
        assert "cairn import minio" in done.stderr
        with error("ReplicationConfigurationNotFoundError", 404):
            source.client().get_bucket_replication(Bucket="copied")
