"""Requests whose host or signed headers depend on a proxy or on the name of the endpoint."""

import os

import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from conftest import REGION, Keys, Service, free_port
from harness.pages import program
from harness.server_process import ROOT, servers
from harness.tools import run
from harness.wire import Request, send
from s3.commands.test_admin import nginx

EXPECT = {"Expect": "100-continue"}


class SignEveryHeader(S3SigV4Auth):
    """Also signs the headers that botocore leaves out, such as Expect."""

    def headers_to_sign(self, request):
        headers = super().headers_to_sign(request)
        for name, value in request.headers.items():
            if name not in headers:
                headers[name.lower()] = value
        return headers


def put(url, keys, signed, changed=None):
    """Signs an upload for the host `store.test`, and then changes its headers. None removes a header."""
    request = AWSRequest("PUT", url, {"Host": "store.test"} | signed, b"content")
    SignEveryHeader(Credentials(keys.access_key, keys.secret_key), "s3", REGION).add_auth(request)
    return requests.put(url, b"content", headers=dict(request.headers) | (changed or {}), timeout=30)


@pytest.fixture(scope="module")
def proxies(service, tmp_path_factory):
    """The URLs of nginx servers, by what they do to the Host header, and one that replaces Accept-Encoding."""
    settings = {
        "keeps": "proxy_set_header Host $http_host;",
        "adds a port": "proxy_set_header Host $host:80;",
        "replaces": "proxy_http_version 1.0;",
        "recodes": "proxy_http_version 1.1; proxy_set_header Host $http_host; proxy_set_header Accept-Encoding br;",
    }
    ports = {name: free_port() for name in settings}
    blocks = [
        f"server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass {service.url}; {settings[name]} }} }}"
        for name, port in ports.items()
    ]
    with nginx(tmp_path_factory.mktemp("proxies"), "\n".join(blocks), list(ports.values())):
        yield {name: f"http://127.0.0.1:{port}" for name, port in ports.items()}


@pytest.mark.parametrize(
    ("proxy", "host"), [("keeps", "store.test"), ("keeps", "store.test:80"), ("adds a port", "store.test")]
)
def test_a_signed_expect_verifies_after_nginx_removed_it(proxies, user, s3, bucket, proxy, host):
    response = put(f"{proxies[proxy]}/{bucket}/key", user, EXPECT | {"Host": host})
    assert response.status_code == 200, response.text
    assert s3.get_object(Bucket=bucket, Key="key")["Body"].read() == b"content"


def test_a_presigned_link_verifies_with_the_default_port(proxies, user, s3, bucket):
    s3.put_object(Bucket=bucket, Key="key", Body=b"content")
    signer = Service("http://store.test", 80, user, None).client()
    link = signer.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "key"})
    link = link.replace("http://store.test", proxies["adds a port"])
    assert requests.get(link, headers={"Host": "store.test"}, timeout=30).text == "content"


def test_no_other_change_verifies(service, user, s3, bucket):
    url = f"{service.url}/{bucket}/key"
    for signed, changed in [
        ({}, {"Host": "store.test:8080"}),
        ({}, {"Host": "other.test:80"}),
        ({}, {"Host": "store.test:443"}),
        ({}, {"Host": "store.test:443", "X-Forwarded-Proto": "https"}),
        ({"Host": "store.test:9000"}, {"Host": "store.test"}),
        ({"Expect": "other"}, {"Expect": None}),
        (EXPECT, {"Expect": "other"}),
        (EXPECT | {"If-None-Match": "*"}, {"Expect": None, "If-None-Match": None, "Host": "store.test:80"}),
    ]:
        assert "<Code>SignatureDoesNotMatch<" in put(url, user, signed, changed).text, changed
    assert put(url, Keys(user.access_key, "wrong"), EXPECT, {"Expect": None}).status_code == 403
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


def test_a_mismatch_behind_a_proxy_names_the_likely_header(proxies, service, user, bucket):
    path = f"/{bucket}/key"
    replaced = put(proxies["replaces"] + path, user, {}).text
    assert f"signed header Host. Host arrived as 127.0.0.1:{service.port}," in replaced
    dropped = put(proxies["keeps"] + path, user, EXPECT | {"x-amz-meta-user_id": "7"}).text
    assert "header x-amz-meta-user_id is missing" in dropped
    assert "ignore_invalid_headers off" in dropped
    changed = {"Accept-Encoding": "gzip", "Via": "1.1 cache"}
    assert "signed header accept-encoding" in put(service.url + path, user, {"Accept-Encoding": "br"}, changed).text
    assert "signing method.</Message>" in put(service.url + path, Keys(user.access_key, "wrong"), {}).text


def test_a_replaced_accept_encoding_is_named_and_only_a_head_passes(service, user, s3, bucket):
    s3.put_object(Bucket=bucket, Key="key", Body=b"stored")
    url = f"{service.url}/{bucket}/key"
    for signed, received, change in [("identity", "gzip, br", "changed to gzip, br"), ("gzip", "br", "changed to br")]:
        refusal = put(url, user, EXPECT | {"Accept-Encoding": signed}, {"Accept-Encoding": received, "Expect": None})
        assert refusal.status_code == 403
        assert f"The key is right, but the signed header Accept-Encoding: {signed} was {change} on" in refusal.text
    assert s3.get_object(Bucket=bucket, Key="key")["Body"].read() == b"stored"
    for secret_key, status in [(user.secret_key, 200), ("wrong", 403)]:
        request = AWSRequest("HEAD", url, {"Accept-Encoding": "identity"})
        SignEveryHeader(Credentials(user.access_key, secret_key), "s3", REGION).add_auth(request)
        headers = dict(request.headers) | {"Accept-Encoding": "gzip"}
        assert requests.head(url, headers=headers, timeout=30).status_code == status


@pytest.mark.needs("rclone")
@pytest.mark.parametrize("release", ["installed", pytest.param("recent", marks=pytest.mark.full)])
def test_rclone_prints_the_name_of_a_replaced_accept_encoding(proxies, user, s3, bucket, tmp_path, release):
    s3.put_object(Bucket=bucket, Key="key", Body=b"content")
    rclone = "rclone" if release == "installed" else program("rclone", "rclone/bin")
    options = ["--s3-provider=Other", f"--s3-endpoint={proxies['recodes']}", f"--s3-region={REGION}", "--retries=1"]
    options += [f"--s3-access-key-id={user.access_key}", f"--s3-secret-access-key={user.secret_key}"]
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}
    download = [rclone, "copyto", f":s3:{bucket}/key", tmp_path / "file", "--low-level-retries=1", *options]
    assert "the signed header Accept-Encoding" in run(*download, env=environment, ok=False).stderr
    if release == "recent":
        run(*download, "--s3-sign-accept-encoding=false", env=environment)
        assert (tmp_path / "file").read_bytes() == b"content"


def at_host(service, host, method, target, **headers):
    keys = None if "/health/" in target else service.keys
    return send(service.port, Request(method, target, keys, headers={"host": host} | headers))


def test_s3_below_a_domain_is_path_style(service, s3, bucket):
    for path in ["/minio/health/live", "/_cairn/health/ready"]:
        assert at_host(service, "s3.localhost:9000", "GET", path).status == 200
    assert at_host(service, "s3.localhost:9000", "PUT", f"/{bucket}/key").status == 200
    assert at_host(service, "no_bucket.localhost", "DELETE", f"/{bucket}/key").status >= 400
    s3.head_object(Bucket=bucket, Key="key")


def test_an_endpoint_that_is_taken_for_a_bucket_gets_an_error_that_names_the_flag(service, bucket):
    for method, target in [("GET", "/"), ("PUT", "/new"), ("GET", "/new/?location="), ("GET", "/minio/health/live")]:
        response = at_host(service, "endpoint.localhost:9000", method, target)
        assert (response.status, b"--domain" in response.body) == (404, True), response
    for response in [
        at_host(service, "localhost", "GET", "/no-such-bucket"),
        at_host(service, f"{bucket}.localhost", "PUT", "/key", **{"x-amz-copy-source": "no-such-bucket/key"}),
    ]:
        assert b"The specified bucket does not exist</Message>" in response.body


def test_the_server_url_of_a_new_cluster_is_path_style_whichever_buckets_exist(tmp_path):
    with servers(tmp_path, 1) as (server,):
        for bucket in ["minio", "after-restart"]:
            server.start(MINIO_SERVER_URL="http://minio.localhost:9000")
            server.wait_until_ready()
            assert at_host(server.service, "minio.localhost:9000", "GET", "/minio/health/live").status == 200
            assert at_host(server.service, "minio.localhost:9000", "PUT", f"/{bucket}").status == 200
            listing = at_host(server.service, f"{bucket}.minio.localhost", "GET", "/")
            assert f"<Name>{bucket}</Name>".encode() in listing.body
            server.kill()
        server.start(MINIO_SERVER_URL="http://after-restart.localhost")
        server.wait_until_ready()
        assert b"<ListBucketResult" in at_host(server.service, "after-restart.localhost", "GET", "/").body


@pytest.mark.full
def test_the_server_url_does_not_reroute_an_existing_cluster(tmp_path):
    with servers(tmp_path, 1) as (server,):
        url = {"MINIO_SERVER_URL": "http://minio.localhost"}
        for variables, document in [
            ({"CAIRN_BUCKETS": "minio"}, b"<ListBucketResult"),
            (url, b"<ListBucketResult"),
            (url | {"CAIRN_DOMAIN": "localhost,minio.localhost"}, b"<ListAllMyBucketsResult"),
        ]:
            server.start(**variables)
            server.wait_until_ready()
            assert document in at_host(server.service, "minio.localhost", "GET", "/").body
            server.stop()
        assert server.log.read_text().count("add it to --domain") == 1


@pytest.mark.full
def test_the_default_port_is_that_of_the_scheme_which_a_trusted_proxy_reports(tmp_path):
    with servers(tmp_path, 1) as (server,):
        server.arguments += ["--trusted-proxy", "127.0.0.1", "--bucket", "photos"]
        server.start()
        server.wait_until_ready()
        for scheme, port, status in [("https", 443, 200), ("https", 80, 403), ("http", 80, 200), ("http", 443, 403)]:
            changed = {"Host": f"store.test:{port}", "X-Forwarded-Proto": scheme}
            assert put(f"{server.url}/photos/key", ROOT, {}, changed).status_code == status, changed
