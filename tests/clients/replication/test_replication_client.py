"""The client that replication, backup and import share: certificates, temporary keys, retries and slow links."""

import contextlib
import os
import secrets
import ssl
import threading
import time

import pytest

from conftest import BINARY, Keys
from harness.mock_store import refusal, running_mock
from harness.pki import Authority
from harness.sites import Site, replicate, rule, status, versioned_bucket
from harness.tools import eventually, run


@pytest.fixture
def near(tmp_path):
    site = Site(tmp_path / "near")
    yield site
    site.kill()


def backup(site, store, *arguments, **options):
    key = site.directory / "backup-key"
    if not key.exists():
        key.touch(0o600)
        key.write_text(secrets.token_hex(32))
    variables = {"CAIRN_ENDPOINT": site.url, "CAIRN_BACKUP_ACCESS_KEY": "access", "CAIRN_BACKUP_SECRET_KEY": "secret"}
    flags = ["--s3-endpoint", store.url, "--key-file", key]
    return run(BINARY, "backup", *arguments, *flags, env=os.environ | site.environment | variables, **options)


def self_signed(directory, name, *options):
    """Returns a file with a certificate and its key."""
    file = directory / f"{secrets.token_hex(8)}.pem"
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "-"]
    file.write_text(run("openssl", "req", "-x509", *key, "-subj", f"/CN={name}", *options).stdout)
    return file


@contextlib.contextmanager
def serving(certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    with running_mock(context) as store:
        store.add_bucket("vault")
        yield store


def replicate_one(site):
    bucket = versioned_bucket(site.s3)
    replicate(site.s3, bucket, rule("other", "vault"))
    site.s3.put_object(Bucket=bucket, Key="key", Body=b"body")
    return eventually(lambda: (found := status(site.s3, bucket, "key")) != "PENDING" and found)


def test_a_certificate_from_a_plain_openssl_command_is_its_own_ca(near, tmp_path):
    certificate = self_signed(tmp_path, "127.0.0.1")
    with serving(certificate) as store:
        near.add_target("other", store.url, Keys("access", "secret"))
        backup(near.start("--replication-ca", certificate), store, "s3://vault/backups", "--s3-ca", certificate)
        assert replicate_one(near) == "COMPLETED"


def test_such_a_certificate_must_be_the_listed_one_in_date_and_for_the_host(near, tmp_path):
    for certificate, listed, problem in [
        (self_signed(tmp_path, "any", "-addext", "subjectAltName=IP:127.0.0.1"), None, None),
        (self_signed(tmp_path, "127.0.0.1"), self_signed(tmp_path, "127.0.0.1"), "UnknownIssuer"),
        (self_signed(tmp_path, "elsewhere"), None, "not valid for name"),
        (self_signed(tmp_path, "127.0.0.1", "-addext", "subjectAltName=DNS:elsewhere"), None, "not valid for name"),
        (Authority(tmp_path).issue("any", seconds=-30, for_server=True), None, "Expired"),
        (Authority(tmp_path).issue("any"), None, "InvalidPurpose"),
    ]:
        with serving(certificate) as store:
            done = backup(near, store, "list", "s3://vault", "--s3-ca", listed or certificate, ok=None)
            assert bool(store.buckets["vault"].requests) == (not problem), done.stderr
            assert not problem or problem in done.stderr


def test_a_targets_session_token_is_sent_and_signed(near):
    with running_mock() as store:
        vault = store.add_bucket("vault")
        near.add_target("other", store.url, Keys("access", "secret"))
        with (near.directory / "replication-keys").open("a") as file:
            file.write("other.session_token=to/ken+==\n")
        assert replicate_one(near.start()) == "COMPLETED"
    assert {request.headers["x-amz-security-token"] for request in vault.requests} == {"to/ken+=="}
    assert all("x-amz-security-token" in request.headers["Authorization"] for request in vault.requests)
    assert "to/ken" not in (near.directory / "log").read_text()


def test_a_backup_retries_what_the_aws_sdks_retry(near):
    failures = {
        "GET": [refusal(400, "Throttling"), refusal(400, "RequestTimeout")],
        "PUT": [(408, {}, b""), refusal(400, "RequestTimeout")],
    }
    with running_mock() as store:
        store.add_bucket("vault").intercept = lambda request: (left := failures.get(request.method)) and left.pop()
        backup(near.start(), store, "s3://vault")
        backup(near, store, "verify", "s3://vault", "--read-data")
    assert failures == {"GET": [], "PUT": []}


@pytest.mark.full
@pytest.mark.timeout(600)
def test_a_backup_over_two_megabits_sends_each_chunk_once(near):
    link, received, size = threading.Lock(), [], 3 << 20

    def throttle(length):
        with link:
            received.append(length)
            time.sleep(length / 250_000)

    near.start().s3.create_bucket(Bucket="data")
    for number in range(16):
        near.s3.put_object(Bucket="data", Key=str(number), Body=os.urandom(size))
    with running_mock(throttle=throttle) as store:
        store.add_bucket("vault")
        backup(near, store, "s3://vault", "--workers", "16", timeout=400)
        assert 16 * size < sum(received) < 17 * size
        backup(near, store, "verify", "s3://vault", "--read-data")
