"""Flags of the client commands that no other scenario uses."""

# ruff: noqa: F811

import socket
import uuid
from pathlib import Path

from harness.own_client import b, cairn, proxy, service  # noqa: F401
from harness.pki import SecureServer


def versioned(b):
    b.s3.put_bucket_versioning(Bucket=b.name, VersioningConfiguration={"Status": "Enabled"})


def test_cp_sets_attributes_on_uploads_and_copies(cairn, b):
    Path("a.txt").write_text("text")
    b["plain"] = b"text"
    flags = ["--content-type", "text/x-own", "--cache-control", "no-store", "--storage-class", "REDUCED_REDUNDANCY"]
    for source, key in [("a.txt", "uploaded"), (f"{b}/plain", "copied")]:
        assert cairn("cp", source, f"{b}/{key}", "--quiet", *flags) == b""
        assert [b.head(key)[name] for name in ["ContentType", "CacheControl", "StorageClass"]] == flags[1::2]


def test_cp_and_du_reach_earlier_versions(cairn, b):
    versioned(b)
    first = b.s3.put_object(Bucket=b.name, Key="a", Body=b"first")["VersionId"]
    b["a"] = b"the second"
    assert [cairn.json("du", b, *flags)[0]["size"] for flags in [[], ["--versions"]]] == [10, 15]
    cairn("cp", f"{b}/a", "out", "--version-id", first)
    cairn("cp", f"{b}/a", f"{b}/restored", "--version-id", first)
    assert Path("out").read_bytes() == b["restored"] == b"first"


def test_newer_than_limits_rm_and_undo(cairn, b):
    versioned(b)
    b.fill("folder/a")
    cairn.run("rm", "-r", f"{b}/folder", "--newer-than", "1ns")
    assert b.keys() == ["folder/a"]
    cairn("rm", "-r", f"{b}/folder", "--newer-than", "1h")
    cairn.start("undo", "-r", f"{b}/folder", "--newer-than", "1ns").communicate(timeout=60)
    assert b.keys() == []
    cairn("undo", "-r", f"{b}/folder", "--newer-than", "1h")
    assert b.keys() == ["folder/a"]


def test_size_only_ignores_content_and_time(cairn, b):
    b["same"], b["longer"] = b"old", b"old"
    Path("src").mkdir()
    Path("src/same").write_text("new")
    Path("src/longer").write_text("newer")
    cairn("sync", "src", b, "--size-only")
    assert (b["same"], b["longer"]) == (b"old", b"newer")
    cairn("diff", "src", b, "--size-only")
    assert b"same" in cairn("diff", "src", b, status=1)


def test_mb_enables_object_lock(cairn, s3):
    name = f"locked-{uuid.uuid4().hex}"
    cairn("mb", f"s3://{name}", "--with-lock")
    assert s3.get_object_lock_configuration(Bucket=name)["ObjectLockConfiguration"]["ObjectLockEnabled"] == "Enabled"


def test_tree_can_leave_out_objects(cairn, b):
    b.fill("outer/inner/leaf", "top")
    shown = cairn("tree", b, "--folders")
    assert b"inner" in shown and b"leaf" not in shown and b"top" not in shown


def test_the_region_of_a_flag_or_an_alias_is_signed(cairn, b, service, proxy):
    cairn("ls", b, "--region", "eu-west-3")
    assert "/eu-west-3/s3/" in proxy.seen[-1].headers["Authorization"]
    cairn("alias", "set", "far", proxy.url, service.keys.access_key, service.keys.secret_key, "--region", "ap-south-1")
    cairn("ls", f"far/{b.name}")
    assert "/ap-south-1/s3/" in proxy.seen[-1].headers["Authorization"]
    cairn("alias", "remove", "far")
    assert cairn.json("alias", "list") == []


def test_timeout_ends_a_request_that_gets_no_response(cairn, b):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        env = {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{silent.getsockname()[1]}", "AWS_MAX_ATTEMPTS": "1"}
        assert "--timeout" in cairn.fails("ls", b, "--timeout", "100ms", env=env)


def test_an_alias_can_name_buckets_in_the_host(cairn, b, service, proxy):
    b.fill("a")
    # The test's proxy receives the requests, so the name is never resolved.
    url, keys = "http://store.invalid", service.keys
    env = {"HTTP_PROXY": proxy.url, "http_proxy": proxy.url, "NO_PROXY": None, "no_proxy": None}
    proxy.meddle(before=lambda request: (200, b"<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>"))
    for flags, host in [([], "store.invalid"), (["--virtual-hosts"], f"{b.name}.store.invalid")]:
        cairn("alias", "set", "hosted", url, keys.access_key, keys.secret_key, *flags)
        cairn("ls", f"hosted/{b.name}", env=env)
        assert proxy.seen[-1].headers["Host"] == host


def test_an_alias_keeps_its_certificates_and_profile(cairn, tmp_path):
    with SecureServer(tmp_path) as server:
        keys = server.root
        text = f"[work]\naws_access_key_id={keys.access_key}\naws_secret_access_key={keys.secret_key}\n"
        Path("credentials").write_text(text)
        env = {"AWS_SHARED_CREDENTIALS_FILE": "credentials"}
        cairn("alias", "set", "secure", server.url, "--profile", "work")
        assert "not trusted" in cairn.fails("ls", "secure", env=env | {"AWS_MAX_ATTEMPTS": "1"})
        cairn("alias", "set", "secure", server.url, "--profile", "work", "--ca", server.ca)
        cairn("mb", "secure/made", env=env)
        assert b"made" in cairn("ls", "secure", env=env)
