"""Comments, PEM armor and a BOM in the master key file are not the key, and data sealed under them can be mended."""

# ruff: noqa: F811

import json
import os
import pathlib
import secrets
import tarfile

import pytest

from conftest import BINARY, Keys, Process, free_port
from harness.expect import error
from harness.saved import BOM, save
from harness.tools import eventually, run
from s3.encryption.test_secrets import Alive, store  # noqa: F401

KEY, OTHER = secrets.token_hex(32), secrets.token_hex(32)
COMMENT, BEGIN = "# master key of production", "-----BEGIN PRIVATE KEY-----"
# The file's text, and the key that release 0.1.0 read from it.
FILES = {
    "comment": (f"{COMMENT}\n{KEY}\n", COMMENT),
    "pem": (f"{BEGIN}\n{KEY[:32]}\n{KEY[32:]}\n-----END PRIVATE KEY-----\n", BEGIN),
    "bom": (f"{BOM}{KEY}\r\n", BOM + KEY),
}
each_file = pytest.mark.parametrize("text, misread", FILES.values(), ids=FILES)


def encrypt(service, bucket):
    s3 = service.client()
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="a", Body=b"plain", ServerSideEncryption="AES256")


def decrypts(service, bucket):
    return service.client().get_object(Bucket=bucket, Key="a")["Body"].read() == b"plain"


def gateway(store, *flags, keys=(), kind=Process):
    return store.run("gateway", kind, "--join", f"127.0.0.1:{store.rpc}", *flags, keys=keys)


def rotate(store, service, *flags, ok=True):
    return run(BINARY, "key", "rotate", *flags, "--endpoint", service.url, env=os.environ | store.environment, ok=ok)


def log(store):
    return (store.directory / "server.log").read_text()


@each_file
@pytest.mark.sample(3)
def test_a_new_cluster_encrypts_under_the_key_alone(store, tmp_path, text, misread):
    file = save(tmp_path / "keys", text)
    encrypt(store.start("--master-key-file", file), "of-server")
    encrypt(gateway(store, "--master-key-command", f"cat {file}"), "of-gateway")
    bare = gateway(store, keys=[KEY], kind=Alive)
    assert decrypts(bare, "of-server") and decrypts(bare, "of-gateway")
    assert json.loads(rotate(store, bare, "--json").stdout) == {"sealed": 0, "locked": 0, "locked_keys": []}
    assert "misread" not in log(store) and "upgrade finish" not in log(store)


@pytest.fixture
def old_store(store):
    """A cluster at level 1."""
    with tarfile.open(pathlib.Path(__file__).parents[3] / "fixtures/v0.1.0.tar.gz") as archive:
        archive.extractall(store.directory)
    store.disks = [store.directory / "disk"]
    store.root = Keys("ROOTROOTROOTROOTROOT", "a-secret-of-the-tests-that-is-long-enough")
    store.environment |= {
        "CAIRN_ROOT_SECRET_KEY": store.root.secret_key,
        "CAIRN_CLUSTER_SECRET": "0123456789abcdef" * 4,
    }
    return store


@each_file
@pytest.mark.sample(3)
def test_an_upgraded_cluster_changes_to_the_key_without_a_restart(old_store, tmp_path, text, misread):
    store, file = old_store, save(tmp_path / "keys", text)
    server = store.start("--master-key-file", file)
    separate = gateway(store, "--master-key-file", file)
    encrypt(server, "before")
    eventually(lambda: "cairn upgrade finish" in log(store))
    assert "cairn upgrade finish" in rotate(store, separate).stderr
    # At level 1 a process that knows only the misread key, as the old release does, can read everything.
    assert decrypts(gateway(store, keys=[misread]), "before")

    store.cairn(server, "upgrade", "finish")
    assert decrypts(server, "before")
    store.cairn(server, "user", "add", "anna")
    eventually(lambda: "misread as a key" in log(store))
    eventually(lambda: "Warning" not in rotate(store, separate).stderr)
    encrypt(separate, "after")
    assert store.cairn(server, "key", "rotate")["sealed"] == 0

    bare = store.start(master_keys=[KEY])
    assert decrypts(bare, "before") and decrypts(bare, "after")
    assert store.cairn(bare, "key", "rotate") == {"sealed": 0, "locked": 0, "locked_keys": []}
    assert KEY not in log(store) and COMMENT not in log(store)


def test_rotation_is_refused_while_the_first_key_may_be_a_comment(old_store):
    store, line = old_store, "#8fK2-comment-or-password"
    server = store.start(master_keys=[line, KEY])
    encrypt(server, "under-the-line")
    assert "cairn upgrade finish" in rotate(store, server).stderr
    store.cairn(server, "upgrade", "finish")
    assert "line 1 of the master keys" in rotate(store, server, ok=False).stderr

    # The remedy that the message names.
    assert store.cairn(store.start(master_keys=[KEY, line]), "key", "rotate")["sealed"] > 0
    assert decrypts(store.start(master_keys=[KEY]), "under-the-line")


def test_a_new_cluster_is_not_formed_under_a_comment(store, tmp_path):
    addresses = ["--listen", f"127.0.0.1:{free_port()}", "--rpc", f"127.0.0.1:{free_port()}"]
    arguments = ["server", *store.disks, *addresses, "--master-key-file", save(tmp_path / "keys", COMMENT)]
    assert "only comments" in run(BINARY, *arguments, env=os.environ | store.environment, ok=False, timeout=20).stderr
    encrypt(store.start(master_keys=[KEY]), "second-try")


def test_replace_lost_gives_buckets_new_keys(store):
    encrypt(store.start(master_keys=[KEY]), "photos")
    # The documented way back in: another root key.
    store.root = Keys("OTHERROOT", store.root.secret_key)
    store.environment["CAIRN_ROOT_ACCESS_KEY"] = store.root.access_key
    service = store.start(master_keys=[OTHER])
    s3, new = service.client(), {"Bucket": "photos", "Key": "b"}
    with error("ServiceUnavailable", 503):
        s3.put_object(**new, Body=b"new", ServerSideEncryption="AES256")
    assert "--replace-lost" in rotate(store, service, ok=False).stderr

    assert store.cairn(service, "key", "rotate", "--replace-lost") == {"sealed": 1, "locked": 0, "locked_keys": []}
    s3.put_object(**new, Body=b"new", ServerSideEncryption="AES256")
    assert s3.get_object(**new)["Body"].read() == b"new"
    with error("ServiceUnavailable", 503):
        decrypts(service, "photos")
    # The old bucket key was kept, in case its master key turns up.
    assert decrypts(store.start(master_keys=[OTHER, KEY]), "photos")
