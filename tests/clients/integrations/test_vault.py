"""SSE-KMS with the keys in the transit engine of a real Vault, over TLS."""

import http.server
import os
import secrets
import shutil
import ssl
import subprocess
import threading
import time

import botocore.exceptions
import pytest
import requests
from conftest import BINARY, free_port
from harness.expect import error
from harness.pki import Authority
from s3.encryption.test_secrets import Store
from harness.tools import run, wait_for_log

pytestmark = [pytest.mark.full, pytest.mark.skipif(not shutil.which("vault"), reason="Vault is not installed")]

POLICY = """
path "transit/datakey/plaintext/*" { capabilities = ["update"] }
path "transit/decrypt/*" { capabilities = ["update"] }
"""


def soon(call):
    deadline = time.monotonic() + 60
    while True:
        try:
            return call()
        except (OSError, botocore.exceptions.ClientError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


class Vault:
    def __init__(self, directory):
        self.port = free_port()
        address, self.root = f"127.0.0.1:{self.port}", secrets.token_hex(8)
        self.url, self.ca, self.token = f"https://{address}/v1", directory / "vault-ca.pem", directory / "token"
        flags = [f"-dev-tls-cert-dir={directory}", f"-dev-listen-address={address}", f"-dev-root-token-id={self.root}"]
        with (directory / "vault.log").open("w") as log:
            self.child = subprocess.Popen(["vault", "server", "-dev-tls", "-dev-no-store-token", *flags], stdout=log, stderr=log)

    def ask(self, path, method="POST", **body):
        headers = {"X-Vault-Token": self.root}
        answer = requests.request(method, f"{self.url}/{path}", json=body, headers=headers, verify=str(self.ca), timeout=30)
        answer.raise_for_status()
        return answer.json() if answer.content else None

    def new_token(self):
        self.token.touch(mode=0o600)
        self.token.write_text(self.ask("auth/token/create", policies=["cairn"])["auth"]["client_token"] + "\n")


@pytest.fixture
def vault(tmp_path):
    vault = Vault(tmp_path)
    try:
        soon(lambda: vault.ask("sys/mounts/transit", type="transit"))
        vault.ask("sys/policies/acl/cairn", policy=POLICY)
        vault.ask("transit/keys/photos")
        vault.new_token()
        yield vault
    finally:
        vault.child.kill()
        vault.child.wait()


@pytest.fixture
def s3(vault, tmp_path):
    store = Store(tmp_path)
    s3 = store.start("--vault-url", f"{vault.url}/transit", "--vault-token-file", vault.token, "--vault-ca", vault.ca).client()
    s3.create_bucket(Bucket="sealed")
    yield s3
    store.stop()
    assert "hvs." not in (tmp_path / "server.log").read_text(), "a token is in the log"


def by(name="photos"):
    return {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": name}


def put(s3, key, name="photos", **more):
    return s3.put_object(Bucket="sealed", Key=key, Body=b"text", **by(name), **more)


def get(s3, key, **more):
    return s3.get_object(Bucket="sealed", Key=key, **more)["Body"].read()


def test_objects_open_for_as_long_as_vault_has_their_key(s3, vault, tmp_path):
    body = os.urandom(9 << 20)
    (tmp_path / "parts").write_bytes(body)
    s3.upload_file(str(tmp_path / "parts"), "sealed", "parts", ExtraArgs=by("alias/photos"))
    old = put(s3, "old")
    vault.ask("transit/keys/photos/rotate")
    copy = s3.copy_object(Bucket="sealed", Key="copy", CopySource="sealed/old", **by())
    assert copy["CopyObjectResult"]["ETag"] != old["ETag"], "it has a data key of its own"
    newest = {"SSEKMS": {"KMSKeyArn": "arn:aws:kms:us-east-1:000000000000:key/photos"}}
    s3.update_object_encryption(Bucket="sealed", Key="parts", ObjectEncryption=newest)
    assert get(s3, "old") == b"text"
    vault.ask("transit/keys/photos/config", min_decryption_version=2)
    with error("KMS.DisabledException", 400):
        get(s3, "old")
    assert (get(s3, "copy"), get(s3, "parts", Range="bytes=8000000-")) == (b"text", body[8_000_000:])


def test_a_name_makes_no_key_and_a_new_token_is_taken_up(s3, vault):
    vault.ask("auth/token/revoke", token=vault.token.read_text().strip())
    with error("AccessDenied", 403):
        put(s3, "a")
    # With which anything could be done.
    vault.token.write_text(vault.root)
    soon(lambda: put(s3, "a"))
    for name in ["unknown", "../../keys/made"]:
        with error("KMS.NotFoundException", 400):
            put(s3, "b", name)
    assert vault.ask("transit/keys", "LIST")["data"]["keys"] == ["photos"]


def test_only_a_missing_key_is_reported_as_missing(s3, vault, tmp_path):
    vault.ask("transit/keys/signing", type="ed25519")
    vault.ask("transit/keys/derived", derived=True)
    for name in ["signing", "derived"]:
        with error("KMS.InvalidKeyUsageException", 400):
            put(s3, "a", name)
    put(s3, "a")
    vault.ask("transit/keys/photos/config", deletion_allowed=True)
    vault.ask("transit/keys/photos", "DELETE")
    with error("KMS.NotFoundException", 400):
        get(s3, "a")
    vault.ask("transit/keys/photos")
    with error("KMS.KMSInvalidStateException", 400):
        get(s3, "a")
    wait_for_log(tmp_path / "server.log", "authentication failed")


def test_plain_http_to_vaults_tls_port_is_no_missing_key(vault, tmp_path, request):
    store = Store(tmp_path)
    request.addfinalizer(store.stop)
    s3 = store.start("--vault-url", f"{vault.url}/transit".replace("https", "http"), "--vault-token-file", vault.token).client()
    s3.create_bucket(Bucket="sealed")
    with error("ServiceUnavailable", 503):
        put(s3, "a")


def test_the_token_file_may_be_readable_by_its_group_as_vault_agent_writes_it(vault, tmp_path):
    vault.token.chmod(0o640)
    flags = ["--vault-url", f"{vault.url}/transit", "--vault-token-file", vault.token, "--vault-ca", vault.ca]
    store = Store(tmp_path)
    try:
        s3 = store.start(*flags).client()
        s3.create_bucket(Bucket="sealed")
        put(s3, "a")
    finally:
        store.stop()
    for mode in (0o644, 0o660):
        vault.token.chmod(mode)
        assert "chmod 640" in run(BINARY, "server", tmp_path / "disk", "--listen=127.0.0.1:0", *flags, ok=False).stderr


def test_the_redirect_of_a_standby_is_followed_over_tls_only(vault, tmp_path, request):
    class Standby(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(307)
            self.send_header("Location", active + self.path)
            self.send_header("Content-Length", "0")
            self.end_headers()

    authority, context = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.issue("standby", for_server=True))
    (tmp_path / "both.pem").write_text(authority.file.read_text() + vault.ca.read_text())
    store = Store(tmp_path)
    request.addfinalizer(store.stop)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Standby) as standby:
        standby.socket = context.wrap_socket(standby.socket, server_side=True)
        threading.Thread(target=standby.serve_forever, args=[0.02], daemon=True).start()
        own, active = f"https://127.0.0.1:{standby.server_port}", vault.url.removesuffix("/v1")
        flags = ["--vault-url", f"{own}/v1/transit", "--vault-token-file", vault.token, "--vault-ca", tmp_path / "both.pem"]
        s3 = store.start(*flags).client()
        s3.create_bucket(Bucket="sealed")
        put(s3, "a")
        assert get(s3, "a") == b"text"
        for active, logged in [(own.replace("https", "http"), "use https"), (own, "more than 3 times")]:  # noqa: B007
            with error("ServiceUnavailable", 503):
                get(s3, "a")
            wait_for_log(tmp_path / "server.log", logged)
        standby.shutdown()


def test_without_vault_only_bucket_keys_lists_and_deletes_go_on(s3, vault):
    put(s3, "own-key")
    put(s3, "first", BucketKeyEnabled=True)
    get(s3, "first")
    vault.ask("sys/seal")
    for call in [get, put]:
        with error("ServiceUnavailable", 503):
            call(s3, "own-key")
    put(s3, "second", BucketKeyEnabled=True)
    assert get(s3, "second") == b"text"
    s3.delete_object(Bucket="sealed", Key="own-key")
    assert [entry["Key"] for entry in s3.list_objects_v2(Bucket="sealed")["Contents"]] == ["first", "second"]
