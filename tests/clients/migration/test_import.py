"""`cairn import` takes over another store, which goes on serving: what is there afterwards, and what a second run does."""

import datetime
import hashlib
import http.server
import json
import os
import re
import subprocess
import threading
import time

import pytest
import requests

from harness import tools
from conftest import BINARY
from s3.encryption.test_secrets import Store

PART = 5 << 20


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    stores = [Store(tmp_path_factory.mktemp(name)) for name in ("old", "new")]
    for store in stores:
        store.service = store.start()
    yield stores
    for store in stores:
        store.stop()


def run(stores, *arguments, ok=True):
    old, new = stores
    environment = os.environ | new.environment | {
        "CAIRN_SOURCE_ACCESS_KEY": old.root.access_key,
        "CAIRN_SOURCE_SECRET_KEY": old.root.secret_key,
    }
    command = [BINARY, "import", old.service.url, *arguments, "--endpoint", new.service.url, "--json"]
    done = subprocess.run(command, env=environment, capture_output=True)
    assert (done.returncode == 0) == ok, done.stderr.decode()
    return json.loads(done.stdout or "null")


def versions(s3, bucket):
    page = s3.list_object_versions(Bucket=bucket)
    bodies = {}
    for version in page.get("Versions", []):
        bodies.setdefault(version["Key"], []).append((version["ETag"], version["Size"], version["IsLatest"]))
    markers = [(marker["Key"], marker["IsLatest"]) for marker in page.get("DeleteMarkers", [])]
    return bodies, markers


def test_everything_is_taken_over_and_a_second_run_proves_it(stores):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="plain")
    keys = ["a", "a/b", "a b+c%25", "ä/日本", "x" * 900, "empty"]
    for key in keys:
        old.put_object(
            Bucket="plain", Key=key, Body=b"" if key == "empty" else key.encode() * 50, ContentType="text/x", Metadata={"m": "1 2"},
            Tagging="k=v%20w&l=", CacheControl="no-store",
        )
    upload = old.create_multipart_upload(Bucket="plain", Key="parts", Metadata={"p": "3"})["UploadId"]
    parts = []
    for number, size in enumerate([PART, PART + 7, 12], 1):
        at = {"Bucket": "plain", "Key": "parts", "UploadId": upload, "PartNumber": number}
        parts.append({"PartNumber": number, "ETag": old.upload_part(Body=os.urandom(size), **at)["ETag"]})
    old.complete_multipart_upload(Bucket="plain", Key="parts", UploadId=upload, MultipartUpload={"Parts": parts})
    old.put_bucket_tagging(Bucket="plain", Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    rule = {"ID": "r", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 3}}
    old.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration={"Rules": [rule]})

    old.create_bucket(Bucket="kept", ObjectLockEnabledForBucket=True)
    for body in (b"1", b"22", b"333"):
        old.put_object(Bucket="kept", Key="v", Body=body)
    old.delete_object(Bucket="kept", Key="v")
    until = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(days=1)
    old.put_object(Bucket="kept", Key="w", Body=b"w", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until)

    told = run(stores, "plain", "kept")
    assert (told["failed"], told["problems"], told["versions_copied"]) == (0, [], len(keys) + 1 + 5)
    for bucket in ("plain", "kept"):
        assert versions(new, bucket) == versions(old, bucket)
    for key in keys + ["parts"]:
        one, other = (s3.get_object(Bucket="plain", Key=key) for s3 in (old, new))
        assert one["Body"].read() == other["Body"].read()
        for field in ("ContentType", "Metadata", "CacheControl", "ETag", "TagCount"):
            assert one.get(field) == other.get(field), (key, field)
    assert new.get_object_tagging(Bucket="plain", Key="a")["TagSet"] == old.get_object_tagging(Bucket="plain", Key="a")["TagSet"]
    assert new.get_bucket_tagging(Bucket="plain")["TagSet"] == [{"Key": "team", "Value": "a"}]
    assert new.get_bucket_lifecycle_configuration(Bucket="plain")["Rules"][0]["Expiration"] == {"Days": 3}
    assert new.get_object_retention(Bucket="kept", Key="w")["Retention"] == {"Mode": "GOVERNANCE", "RetainUntilDate": until}

    again = run(stores, "plain", "kept")
    assert (again["versions_copied"], again["there_already"], again["failed"]) == (0, len(keys) + 3, 0)


def test_what_changes_meanwhile_is_taken_over_by_the_next_run_and_nothing_newer_is_lost(stores):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="live")
    for key in ("changed", "gone", "stays"):
        old.put_object(Bucket="live", Key=key, Body=b"1")
    run(stores, "live")
    old.put_object(Bucket="live", Key="changed", Body=b"22")
    old.delete_object(Bucket="live", Key="gone")
    told = run(stores, "live", "--delete")
    assert (told["versions_copied"], told["deleted"], told["there_already"]) == (1, 1, 1)
    assert [entry["Key"] for entry in new.list_objects_v2(Bucket="live")["Contents"]] == ["changed", "stays"]
    time.sleep(1.1)
    new.put_object(Bucket="live", Key="stays", Body=b"by new clients")
    told = run(stores, "live", ok=False)
    assert told["newer_in_target"] == 1 and new.get_object(Bucket="live", Key="stays")["Body"].read() == b"by new clients"
    run(stores, "live", "--overwrite")
    assert new.get_object(Bucket="live", Key="stays")["Body"].read() == b"1"


def test_who_has_the_wrong_keys_is_told(stores):
    old, _ = stores
    key, old.root.secret_key = old.root.secret_key, "wrong"
    try:
        run(stores, ok=False)
    finally:
        old.root.secret_key = key


def test_what_was_encrypted_stays_so(stores):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="partly")
    old.put_object(Bucket="partly", Key="sealed", Body=b"x", ServerSideEncryption="AES256")
    old.put_object(Bucket="partly", Key="open", Body=b"x")
    run(stores, "partly")
    assert [new.head_object(Bucket="partly", Key=key).get("ServerSideEncryption") for key in ("sealed", "open")] == ["AES256", None]


def test_keys_that_a_list_of_versions_leaves_out_are_copied(stores, monkeypatch):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="gaps")
    old.put_bucket_versioning(Bucket="gaps", VersioningConfiguration={"Status": "Enabled"})
    for number, key in enumerate(["a", "b", "b", "bc", "d"]):
        old.put_object(Bucket="gaps", Key=key, Body=b"%d" % number)
    url, left_out = stores[0].service.url, []

    class Forgetful(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            answer = requests.get(url + self.path, headers=dict(self.headers), timeout=60)
            body = answer.content
            if "prefix=" not in self.path:
                body = re.sub(rb"<Version><Key>[bd]<.*?</Version>", lambda found: left_out.append(found) or b"", body)
            self.send_response(answer.status_code)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body)

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Forgetful) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
        monkeypatch.setattr(stores[0].service, "url", f"http://127.0.0.1:{proxy.server_port}")
        run(stores, "gaps")
        proxy.shutdown()
    assert len(left_out) == 3 and versions(new, "gaps") == versions(old, "gaps")


def tagging(**tags):
    return {"TagSet": [{"Key": name, "Value": value} for name, value in tags.items()]}


def test_changes_of_metadata_and_tags_alone_are_followed(stores):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="retagged")
    typed, tagged, untagged = ({"Bucket": "retagged", "Key": key} for key in ("typed", "tagged", "untagged"))
    for at in (typed, tagged, untagged):
        old.put_object(**at, Body=b"1", Tagging="a=1")
    run(stores, "retagged")
    old.copy_object(**typed, CopySource=typed, MetadataDirective="REPLACE", ContentType="text/new")
    old.put_object_tagging(**tagged, Tagging=tagging(a="2"))
    old.delete_object_tagging(**untagged)
    assert run(stores, "retagged", "--quick", "--overwrite")["versions_updated"] == 0
    assert len(run(stores, "retagged")["problems"]) == 3
    assert [run(stores, "retagged", "--overwrite")["versions_updated"] for _ in range(2)] == [3, 0]
    assert new.head_object(**typed)["ContentType"] == "text/new"
    assert [new.get_object_tagging(**at)["TagSet"] for at in (tagged, untagged)] == [tagging(a="2")["TagSet"], []]


@pytest.mark.full
def test_tags_are_found_where_a_head_does_not_count_them(stores, monkeypatch, tmp_path):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="uncounted")
    at, url, key = {"Bucket": "uncounted", "Key": "parts"}, stores[0].service.url, tmp_path / "key.pem"
    upload = at | {"UploadId": old.create_multipart_upload(**at, Tagging="a=1")["UploadId"]}
    part = {"PartNumber": 1, "ETag": old.upload_part(**upload, PartNumber=1, Body=b"1")["ETag"]}
    old.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    tools.run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)

    class Uncounting(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            answer = requests.request(self.command, url + self.path, headers=dict(self.headers), timeout=60)
            self.send_response_only(answer.status_code)
            for name, value in answer.headers.items():
                if name.lower() not in ("x-amz-tagging-count", "transfer-encoding", "connection"):
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(answer.content)

        do_HEAD = do_GET

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Uncounting) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
        monkeypatch.setattr(stores[0].service, "url", f"http://127.0.0.1:{proxy.server_port}")
        run(stores, "uncounted")
        assert new.get_object_tagging(**at)["TagSet"] == tagging(a="1")["TagSet"]
        new.delete_object_tagging(**at)
        flags = ["uncounted", "--report", tmp_path / "report", "--signing-key", key]
        assert run(stores, *flags, "--quick", ok=False)["problems"] == ["uncounted/parts: the tags differ"]
        assert run(stores, *flags, "--overwrite")["versions_updated"] == 1
        proxy.shutdown()


@pytest.mark.full
def test_all_settings_that_only_the_target_has_are_listed(stores):
    old, new = (store.service.client() for store in stores)
    for s3 in (old, new):
        s3.create_bucket(Bucket="left")
    new.put_bucket_tagging(Bucket="left", Tagging=tagging(a="1"))
    # Other problems are cut off after 100.
    assert run(stores, *["left"] * 102, "--overwrite")["problems"] == ["left: tagging: it is set in the target, but not in the source"] * 102


def test_locks_are_followed_and_loosened_only_with_delete(stores):
    old, new = (store.service.client() for store in stores)
    old.create_bucket(Bucket="held", ObjectLockEnabledForBucket=True)
    at = {"Bucket": "held", "Key": "key"}
    old.put_object(**at)
    run(stores, "held")

    def after(*flags):
        run(stores, "held", "--overwrite", *flags)
        head = new.head_object(**at)
        return head.get("ObjectLockLegalHoldStatus") == "ON", head.get("ObjectLockMode")

    until = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=1)
    old.put_object_legal_hold(**at, LegalHold={"Status": "ON"})
    old.put_object_retention(**at, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until})
    assert after() == (True, "GOVERNANCE")
    old.put_object_legal_hold(**at, LegalHold={"Status": "OFF"})
    old.put_object_retention(**at, Retention={}, BypassGovernanceRetention=True)
    assert after() == (True, "GOVERNANCE")
    assert after("--delete") == (False, None)


def test_the_default_retention_reaches_no_version_that_had_none(stores):
    old, new = (store.service.client() for store in stores)
    for s3 in (old, new):
        s3.create_bucket(Bucket="default", ObjectLockEnabledForBucket=True)
    old.put_object(Bucket="default", Key="before", Body=b"1")
    at = {"Bucket": "default", "Key": "parts"}
    at["UploadId"] = old.create_multipart_upload(**at)["UploadId"]
    part = {"PartNumber": 1, "ETag": old.upload_part(**at, PartNumber=1, Body=b"1")["ETag"]}
    old.complete_multipart_upload(**at, MultipartUpload={"Parts": [part]})
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 9}}}
    for s3 in (old, new):
        s3.put_object_lock_configuration(Bucket="default", ObjectLockConfiguration=rule)
    old.put_object(Bucket="default", Key="after", Body=b"1")
    run(stores, "default")
    modes = [new.head_object(Bucket="default", Key=key).get("ObjectLockMode") for key in ("before", "parts", "after")]
    assert modes == [None, None, "COMPLIANCE"]


def test_the_report_is_signed_and_names_each_difference(stores, tmp_path):
    old, new = (store.service.client() for store in stores)
    key, report = tmp_path / "key.pem", tmp_path / "report"
    flags = ["proved", "--report", report, "--signing-key", key]
    old.create_bucket(Bucket="proved")
    old.put_bucket_versioning(Bucket="proved", VersioningConfiguration={"Status": "Enabled"})
    for name in ("content", "deleted", "history", "tags"):
        old.put_object(Bucket="proved", Key=name, Body=b"1")
    old.put_object(Bucket="proved", Key="history", Body=b"22")
    key.write_text("no key")
    assert run(stores, *flags, ok=False) is None and list(tmp_path.iterdir()) == [key]
    tools.run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)

    def read(ok=True):
        tools.run("openssl", "dgst", "-sha256", "-prverify", key, "-signature", f"{report}.sig", report, ok=ok)
        return map(json.loads, report.read_text().splitlines())

    run(stores, *flags, "--read-all")
    *lines, summary = read()
    assert summary["complete"] and summary["compared"] == {"versions": 5, "bytes": 6, "differences": 0, "only_in_target": 0}
    assert lines[0]["source"]["sha256"] == lines[0]["target"]["sha256"] == hashlib.sha256(b"1").hexdigest()

    # Listings tell times by the second, and only what is newer here is left as it is.
    time.sleep(1.1)
    for name in ("content", "extra"):
        new.put_object(Bucket="proved", Key=name, Body=b"x")
    new.delete_object(Bucket="proved", Key="deleted")
    new.delete_object(Bucket="proved", Key="history", VersionId=lines[2]["target"]["version_id"])
    new.put_object_tagging(Bucket="proved", Key="tags", Tagging=tagging(a="1"))
    run(stores, *flags, ok=False)
    *lines, summary = read()
    assert not summary["complete"]
    assert {line["key"]: line["difference"] for line in lines if "difference" in line} == {
        "content": "the content differs",
        "deleted": "it is deleted in one store only",
        "extra": "it is not in the source",
        "history": "a version is not in the target",
        "tags": "the tags differ",
    }
    report.write_text(report.read_text().replace('"complete":false', '"complete":true'))
    read(ok=False)
