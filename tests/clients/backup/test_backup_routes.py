"""The admin routes that `cairn backup` uses, through a server and through a separate gateway."""

import base64
import json
import random

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import pytest
import requests

from conftest import REGION, Cluster, Service
from harness.admin_api import admin
from harness.tools import eventually

# The base point of Curve25519. These tests do not open the sealed key.
SESSION = {"public_key": base64.b64encode(bytes([9]) + bytes(31)).decode()}


class Site(Cluster):
    def __init__(self, directory, **variables):
        super().__init__(directory, **variables)
        self.s3 = Service(self.server.url, self.server.port, self.root, self).client()
        self.s3.create_bucket(Bucket="things")

    def call(self, route, body=None, via="gateway", keys=None):
        return admin(getattr(self, via).url, keys or self.root, route, body)

    def put(self, key, body, **more):
        """Stores an object of one chunk, and returns the route of that chunk without its length."""
        self.s3.put_object(Bucket="things", Key=key, Body=body, **more)
        found = self.call(f"GET explain?bucket=things&key={key}").json()
        return f"GET backup/chunks/{found['group']}/{found['chunks'][0]['hash']}"


@pytest.fixture(scope="module", params=[{}, {"CAIRN_REDUNDANCY": "2+1"}], ids=["copies", "shards"])
def site(request, tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("backup-routes"), **request.param)
    yield site
    site.stop()


def test_a_session_is_served_by_any_gateway_and_its_completion_is_reported(site):
    assert site.call("GET backup").json() == {"running": False, "last_completed": None}
    site.put("before-the-backup", bytes(20_000))
    session = site.call("POST backup/sessions", SESSION).json()
    site.put("after-the-backup", bytes(20_000))
    assert site.call("GET backup").json()["running"]
    path, exported = f"backup/sessions/{session['id']}", b""
    for group in session["groups"]:
        frame = f"GET {path}/groups/{group['group']}/frames/{{}}?source={group['source']}".format
        number = 0
        while (response := site.call(frame(number))).status_code == 200:
            assert site.call(frame(number), via="server").content == response.content
            exported, number = exported + response.content, number + 1
        assert (response.status_code, site.call(frame(0)).status_code) == (204, 409)
    assert b"before-the-backup" in exported and b"after-the-backup" not in exported

    assert site.call(f"POST {path}/renew", via="server").json() == {}
    assert site.call(f"DELETE {path}?completed=a%20b").status_code == 400
    assert site.call(f"DELETE {path}?completed=nightly").json() == {}
    assert site.call(f"POST {path}/renew").status_code == 409
    status = site.call("GET backup").json()
    assert (status["running"], status["last_completed"]["name"]) == (False, "nightly")
    request = botocore.awsrequest.AWSRequest("GET", f"{site.server.url}/_cairn/metrics")
    credentials = botocore.credentials.Credentials(site.root.access_key, site.root.secret_key)
    botocore.auth.S3SigV4Auth(credentials, "s3", REGION).add_auth(request)
    metrics = requests.get(request.url, headers=dict(request.headers), timeout=60).text
    assert "\ncairn_backup_last_completed_timestamp_seconds 1" in metrics


def test_a_chunk_is_returned_as_it_is_stored(site):
    body = random.Random(1).randbytes(1_000_000)
    plain, encrypted = site.put("plain", body), site.put("encrypted", body, ServerSideEncryption="AES256")
    assert site.call(f"{plain}?len={len(body)}").content == body
    stored = site.call(f"{encrypted}?len={len(body)}").content
    assert len(stored) == len(body) + 16 * 28 and body[:64] not in stored
    assert site.call(f"{plain[:-8]}{'0' * 8}?len={len(body)}").status_code == 404
    for wrong in ["", "?len=0", "?len=5", f"?len={9 << 20}"]:
        assert site.call(plain + wrong).status_code == 400, wrong


def test_malformed_requests_are_refused(site):
    for route in [
        "POST backup/sessions",
        "POST backup/sessions/x/renew",
        f"DELETE backup/sessions/{'0' * 16}?completed=a&destination=00",
        f"DELETE backup/sessions/{'0' * 16}?completed=a&destination={'0' * 64}&lost-chunks=1",
        f"DELETE backup/sessions/{'0' * 16}?destination={'0' * 64}&lost-chunks=0&partial=a",
        f"GET backup/sessions/{'0' * 16}/groups/1/frames/0?source=x",
        f"GET backup/chunks/999/{'0' * 64}?len=1",
        "GET backup/chunks/1/00?len=1",
    ]:
        assert site.call(route).status_code == 400, route


def test_only_root_starts_a_session_and_each_attempt_is_audited(tmp_path):
    site = Site(tmp_path, CAIRN_AUDIT_FILE=str(tmp_path / "audit.log"))
    try:
        assert site.call("POST backup/sessions", SESSION, keys=site.add_user("anna")).status_code == 403
        assert site.call("POST backup/sessions", SESSION).status_code == 200

        def statuses():
            lines = (tmp_path / "audit.log").read_text().split("\n")[:-1]
            return [json.loads(line)["status"] for line in lines if "backup/sessions" in line]

        eventually(lambda: statuses() == [403, 200])
    finally:
        site.stop()
