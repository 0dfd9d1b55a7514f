"""Encryption on the client, against the real age tool."""

import contextlib
import os
import pty
import secrets
import select
import socket
import subprocess
from pathlib import Path

import pytest

from conftest import Cluster, Service
from harness.own_client import BIG, DENIED, MIB, Client, b, cairn, flipped, proxy, service  # noqa: F401
from harness.tools import eventually, make_file, run, tree


def age(*arguments, input):
    return subprocess.run(["age", *arguments], input=input, capture_output=True, check=True, timeout=120).stdout


def keygen(name, kind="x25519", passphrase=""):
    """Writes the identity to a file, and gives the recipient."""
    if kind == "x25519":
        run("age-keygen", "-o", name)
        return run("age-keygen", "-y", name).stdout.strip()
    run("ssh-keygen", "-q", "-t", kind, "-b", 2048, "-N", passphrase, "-f", name)
    return Path(f"{name}.pub").read_text().strip()


def names_key(name="names"):
    Path(name).touch(0o600)
    Path(name).write_text(secrets.token_hex(32))
    return "--names-key", name


@pytest.mark.parametrize("kind, size", [("x25519", len(BIG)), ("ed25519", 0), ("rsa", 65536)])
def test_age_opens_what_cairn_wrote_and_cairn_what_age_wrote(cairn, b, kind, size):
    recipient = keygen("key", kind)
    cairn("put", f"{b}/ours", "--encrypt-to", recipient, input=BIG[:size])
    assert age("-d", "-i", "key", input=b["ours"]) == BIG[:size]
    b["theirs"] = age("-r", recipient, input=BIG[:size])
    cairn("get", f"{b}/theirs", "-i", "key")
    assert Path("theirs").read_bytes() == BIG[:size] and os.stat("theirs").st_mode & 0o777 == 0o600


@pytest.mark.needs("age")
def test_a_passphrase_opens_it_here_and_in_age(cairn, b):
    assert "CAIRN_PASSPHRASE" in cairn.fails("put", f"{b}/a", "--passphrase")
    cairn.env["CAIRN_PASSPHRASE"] = "open sesame"
    cairn("put", f"{b}/a", "--passphrase", input=b"text")
    assert cairn("cat", f"{b}/a", "--passphrase") == b"text"
    assert "passphrase" in cairn.fails("cat", f"{b}/a", "--passphrase", env={"CAIRN_PASSPHRASE": "wrong"})
    cairn("get", f"{b}/a", "--raw")
    # age takes a passphrase from a terminal only.
    ours, theirs = pty.openpty()
    child = subprocess.Popen(["setsid", "-wc", "age", "-d", "-o", "plain", "a"], stdin=theirs)
    assert select.select([ours], [], [], 120)[0]
    os.write(ours, b"open sesame\n")
    assert child.wait(120) == 0 and Path("plain").read_text() == "text"
    os.close(ours)
    os.close(theirs)
    keygen("locked", "ed25519", "open sesame")
    cairn("put", f"{b}/ssh", "--encrypt-to", "locked.pub", input=b"text")
    assert cairn("cat", f"{b}/ssh", "-i", "locked") == b"text"


def test_what_the_store_has_tampered_with_leaves_no_file(cairn, b):
    cairn("put", f"{b}/a", "--encrypt-to", keygen("key"), input=BIG[: 8 * 65536])
    keygen("other")
    assert "--identity" in cairn.fails("get", f"{b}/a", "out/")
    assert "not encrypted for this identity" in cairn.fails("get", f"{b}/a", "out/", "-i", "other")
    good = b["a"]
    for bad in [flipped(good, len(good) - 1), good[:-65552], good[: -8 * 65552], good + b"x", b"plain", b"", good[:22] + bytes(MIB)]:
        b["a"] = bad
        cairn.fails("get", f"{b}/a", "out/", "-i", "key")
        assert os.listdir("out") == []


def test_a_mistake_with_keys_stores_nothing_and_shows_no_secret(cairn, b, proxy):
    recipient = keygen("key")
    secret = Path("key").read_text().split()[-1]
    Path("empty").touch()
    for options in [("-i", "key"), ("-i", secret), names_key(), *[("--encrypt-to", to) for to in ["", "empty", "key", secret]]]:
        assert secret not in cairn.fails("put", "empty", b, *options)
    proxy.meddle(lambda request: "partNumber=2" in request.path and DENIED)
    Path("a").write_bytes(BIG)
    cairn.fails("put", "a", b, "--encrypt-to", recipient, status=4)
    assert b.keys() == b.uploads() == []


@pytest.mark.parametrize("size", [10, len(BIG)])
def test_a_recipient_is_added_without_sending_the_data_again(cairn, b, s3, proxy, size):
    cairn("put", f"{b}/a", "--encrypt-to", keygen("anna"), "--metadata", "m=1", input=BIG[:size])
    s3.put_object_tagging(Bucket=b.name, Key="a", Tagging={"TagSet": [{"Key": "t", "Value": "1"}]})
    adding = ["share", f"{b}/a", "--add-recipient", keygen("ben"), "--add-recipient", keygen("cleo", "rsa"), "-i"]
    cairn.fails(*adding, "ben")
    proxy.meddle(after=lambda answer: answer.headers["Content-Range"] and setattr(answer, "body", flipped(answer.body, len(answer.body) - 1)))
    assert "checksum" in cairn.fails(*adding, "anna")
    proxy.meddle()
    cairn(*adding, "anna")
    assert proxy.sent() < 5 * MIB + 1000 and sum(bool(sent.headers["Range"]) for sent in proxy.seen) == 1
    assert all(age("-d", "-i", who, input=b["a"]) == BIG[:size] for who in ["anna", "ben", "cleo"])
    assert cairn("cat", f"{b}/a", "-i", "ben") == BIG[:size]
    assert b.head("a")["Metadata"]["m"] == "1" and s3.get_object_tagging(Bucket=b.name, Key="a")["TagSet"]
    proxy.meddle(lambda request: request.method == "PUT" and not request.headers["x-amz-copy-source"] and b.fill("a"))
    assert "changed concurrently" in cairn.fails(*adding, "anna")
    assert b["a"] == b"a" and b.uploads() == []


def test_a_folder_with_encrypted_names_is_mirrored_both_ways(cairn, b):
    files = [f"{folder}file {number}" for folder in ["", "my taxes/", "my taxes/2020/"] for number in range(4)]
    for seed, name in enumerate(files):
        make_file(Path("src", name), 20, seed)
    b.fill("foreign")
    names = names_key()
    up, down = ("mirror", "src", b, "--encrypt-to", keygen("key"), *names), ("mirror", b, "out", "-i", "key", *names)
    for command in [up, down]:
        assert len(cairn.json(*command)) == 12 and cairn.json(*command) == []
    assert len(b.keys()) == 13 and " " not in "".join(b.keys())
    assert sorted(line["name"] for line in cairn.json("ls", "-r", b, *names)) == sorted(files)
    os.remove("src/file 0")
    make_file(Path("src/my taxes/file 1"), 21)
    assert len(cairn.json(*up)) == 2 and "foreign" in b.keys()
    cairn("get", f"{b}/foreign", "out")
    assert "nothing was removed" in cairn.fails(*down) and Path("out/foreign").exists()
    cairn("rm", f"{b}/foreign")
    assert [line["action"] for line in cairn.json(*down)] == ["remove", "remove"]
    for command in [("mirror",), ("sync",), ("cp", "-r")]:
        assert "no name in" in cairn.fails(*command, b, "out", "-i", "key", *names_key("wrong"))
    assert tree(Path("out")) == tree(Path("src"))
    cairn("diff", "src", b, "-i", "key", *names)


def test_sync_encrypts_what_is_plain_and_cp_encrypts_anew(cairn, b):
    make_file(Path("src/a"), 20)
    cairn("sync", "src", b)
    cairn("sync", "src", b, "--encrypt-to", keygen("old"))
    cairn("mv", f"{b}/a", f"{b}/b")
    cairn("cp", f"{b}/b", f"{b}/b", "-i", "old", "--encrypt-to", keygen("new"))
    assert age("-d", "-i", "new", input=b["b"]) == Path("src/a").read_bytes()
    cairn.fails("cat", f"{b}/b", "-i", "old")


def test_a_forgotten_key_replaces_nothing_and_finds_no_difference(cairn, b):
    for size in [20, 21]:
        make_file(Path("src/a"), size)
        cairn("sync", "src", f"{b}/one", "--encrypt-to", keygen(f"key{size}"))
        cairn("sync", f"{b}/one", f"{b}/two")
    cairn("diff", f"{b}/one", f"{b}/two")
    b.fill("plain/a")
    for source in ["src", f"{b}/plain"]:
        assert "--encrypt-to" in cairn.fails("sync", source, f"{b}/one")
        out, err = cairn.run("diff", source, f"{b}/one", status=2)
        assert out == b"" and "--identity" in err
    assert b["one/a"] == b["two/a"] and cairn("diff", "src", f"{b}/one", "--raw", status=1) == b"! a\n"
    cairn("sync", "src", f"{b}/one", "--raw")
    assert b["one/a"] == Path("src/a").read_bytes()


def test_a_download_takes_no_recipient(cairn, b):
    to = ("--encrypt-to", keygen("key"))
    cairn("put", f"{b}/a", *to, input=b"text")
    assert "is for uploads" in cairn.fails("mv", f"{b}/a", "out", "-i", "key", *to)
    assert os.listdir() == ["key"] and b.keys() == ["a"]


@pytest.mark.parametrize("size", [10, len(BIG)])
def test_encrypting_in_place_spares_what_was_written_meanwhile(cairn, b, proxy, size):
    b["a"] = BIG[:size]
    proxy.meddle(lambda request: request.body and "partNumber" not in request.path and b.fill("a"))
    assert "changed concurrently" in cairn.fails("cp", f"{b}/a", f"{b}/a", "--encrypt-to", keygen("key"))
    assert b["a"] == b"a" and b.uploads() == []


def test_an_encrypting_copy_drops_headers_that_tell_of_the_content(cairn, b, s3):
    headers = dict.fromkeys(["ContentType", "ContentEncoding", "ContentDisposition", "WebsiteRedirectLocation"], "/tell-tale")
    s3.put_object(Bucket=b.name, Key="a", Body=b"a", Metadata={"m": "tell-tale"}, **headers)
    cairn("cp", f"{b}/a", f"{b}/b", "--encrypt-to", keygen("key"), "--metadata", "given=1")
    assert "tell-tale" not in str(b.head("b")) and b.head("b")["Metadata"]["given"] == "1"


def blocks(file, start, end):
    """They overlap, so that nothing hides on a border."""
    for at in range(start, end, 4 * MIB):
        try:
            yield os.pread(file.fileno(), min(4 * MIB + 256, end - at), at)
        except OSError:
            # Unmapped meanwhile.
            return


def memory(process):
    with open(f"/proc/{process.child.pid}/mem", "rb", buffering=0) as file:
        for line in Path(f"/proc/{process.child.pid}/maps").read_text().splitlines():
            span, rights = line.split()[:2]
            if rights.startswith("rw"):
                yield from blocks(file, *(int(address, 16) for address in span.split("-")))


def disk(directory):
    for path in filter(Path.is_file, directory.rglob("*")):
        with path.open("rb") as file:
            yield from blocks(file, 0, path.stat().st_size)


def test_neither_disks_nor_memory_of_the_servers_hold_plain_text(tmp_path, monkeypatch):
    def found(blocks):
        nothing = bytes(4 * MIB + 256)
        return {word for block in blocks if block != nothing for word in words if word.encode() in block}

    monkeypatch.chdir(tmp_path)
    os.mkdir("cluster")
    recipient, names = keygen("key"), names_key()
    content, name, control = (secrets.token_hex(16) for _ in range(3))
    words = [content, name, control, Path("key").read_text().split()[-1], Path("names").read_text()]
    cluster = Cluster(tmp_path / "cluster", disks=1)
    try:
        cairn = Client(Service(cluster.gateway.url, cluster.gateway.port, cluster.root, cluster), tmp_path)
        cairn("mb", "s3://vault")
        # Small objects are kept in the metadata, large ones in chunks.
        for count in [1, 300_000]:
            path, text = f"s3://vault/{name}/{count}", content.encode() * count
            cairn("put", path, "--encrypt-to", recipient, *names, input=text)
            assert cairn("cat", path, "-i", "key", *names) == text
        # The control, sent without encryption, shows that the search finds what is there. A gateway keeps nothing for
        # certain but the head of a request that has not ended.
        cairn("put", "s3://vault/small", input=control.encode())
        cairn("put", "s3://vault/large", input=control.encode() * 10_000)
        assert found(memory(cluster.server)) == {control}
        with contextlib.ExitStack() as connections:

            def search_gateway():
                connection = connections.enter_context(socket.create_connection(("127.0.0.1", cluster.gateway.port)))
                connection.sendall(f"GET /vault/{control}".encode())
                return found(memory(cluster.gateway))

            assert eventually(search_gateway, 300) == {control}
    finally:
        cluster.stop()
    assert found(disk(tmp_path / "cluster")) == {control}
