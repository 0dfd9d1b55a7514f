"""SSE-KMS with the keys in a server that speaks KES's API over mutual TLS."""

import base64
import http.server
import json
import os
import ssl
import threading

import pytest
from conftest import BINARY
from harness.expect import error
from harness.pki import Authority
from s3.encryption.test_secrets import Store
from integrations.test_vault import get, put
from harness.tools import run


class Kes(http.server.BaseHTTPRequestHandler):
    def answer(self, asked):
        action, _, name = self.path.removeprefix("/v1/key/").partition("/")
        if self.server.failure:
            return self.server.failure
        if name not in self.server.keys:
            return 404, {"message": "key does not exist"}
        wrapped = self.server.keys[name]
        if action == "generate":
            plaintext, ciphertext = (base64.b64encode(os.urandom(size)).decode() for size in (32, 76))
            wrapped[ciphertext] = plaintext
            return 200, {"plaintext": plaintext, "ciphertext": ciphertext}
        if action == "decrypt" and asked["ciphertext"] in wrapped:
            return 200, {"plaintext": wrapped[asked["ciphertext"]]}
        return 400, {"message": "decryption failed"}

    def do_POST(self):
        status, answer = self.answer(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def kes(tmp_path):
    authority = Authority(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(authority.file)
    context.load_cert_chain(authority.issue("kes", for_server=True))
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Kes) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.keys, server.failure, server.identity = {"photos": {}}, None, authority.issue("cairn")
        server.identity.chmod(0o600)
        url = f"https://127.0.0.1:{server.server_port}"
        server.flags = [f"--kes-url={url}", f"--kes-identity={server.identity}", f"--kes-ca={authority.file}"]
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        yield server
        server.shutdown()


def test_objects_open_for_as_long_as_kes_gives_their_key(kes, tmp_path, request):
    store = Store(tmp_path)
    request.addfinalizer(store.stop)
    s3 = store.start(*kes.flags).client()
    s3.create_bucket(Bucket="sealed")
    for key, is_shared in [("a", False), ("b", False), ("c", True), ("d", True)]:
        put(s3, key, BucketKeyEnabled=is_shared)
        assert get(s3, key) == b"text"
    assert len(kes.keys["photos"]) == 3
    for name in ["other", "../generate/photos"]:
        with error("KMS.NotFoundException", 400):
            put(s3, "e", name)
    for kes.failure, code, status in [
        ((403, {"message": "not authorized"}), "AccessDenied", 403),
        ((404, "a proxy's page"), "ServiceUnavailable", 503),
        ((400, "a proxy's page"), "ServiceUnavailable", 503),
        ((200, {"plaintext": "c2hvcnQ="}), "ServiceUnavailable", 503),
    ]:
        with error(code, status):
            get(s3, "a")
    kes.failure, kes.keys["photos"] = None, {}
    with error("KMS.KMSInvalidStateException", 400):
        get(s3, "a")


def test_wrong_settings_end_the_server_before_it_touches_a_disk(kes, tmp_path):
    def refusal(*flags):
        return run(BINARY, "server", tmp_path / "disk", "--listen=127.0.0.1:0", *flags, ok=False).stderr

    assert "needs kes_identity" in refusal(kes.flags[0])
    assert "need kes_url" in refusal(*kes.flags[1:])
    assert "https" in refusal("--kes-url=http://127.0.0.1:1", *kes.flags[1:])
    assert "not both" in refusal(*kes.flags, "--vault-url=https://127.0.0.1:1")
    kes.identity.write_text("none")
    assert "must be a PEM certificate" in refusal(*kes.flags)
    kes.identity.chmod(0o644)
    assert "chmod" in refusal(*kes.flags)
    assert not (tmp_path / "disk").exists()
