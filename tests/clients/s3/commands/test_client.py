"""The commands of Cairn's own client, cross-checked with boto3."""

import os
import pty
import select
import termios
from pathlib import Path

import pytest
import requests

from conftest import Process, free_port
from harness.own_client import BIG, MIB, PARTS, Bucket, b, cairn, proxy, service  # noqa: F401
from harness.tools import make_file, put_keys, run, tree

NO_AWS = dict.fromkeys(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL"])


def names(lines):
    return [line["name"] for line in lines]


def changes(lines):
    return sorted((line["action"], line["target"].rsplit("/", 1)[1]) for line in lines)


def test_files_of_every_size_go_up_and_come_back_verified(cairn, b):
    for size in [0, 1, 5 * MIB, len(BIG)]:
        Path("a.html").write_bytes(BIG[:size])
        assert cairn.json("put", "a.html", b, "--part-size", "5MiB", "--metadata", "By=me")[0]["verified"]
        head = b.head("a.html")
        assert (head["ContentType"], head["Metadata"], head["ChecksumType"]) == ("text/html", {"by": "me"}, "FULL_OBJECT")
        assert b["a.html"] == BIG[:size]
        os.remove("a.html")
        assert cairn.json("get", f"{b}/a.html", "--part-size", "5MiB")[0]["verified"]
        assert Path("a.html").read_bytes() == BIG[:size] and os.listdir() == ["a.html"]
    assert head["ETag"].endswith('-3"') and os.stat("a.html").st_mode & 0o777 == 0o644
    assert cairn.json("stat", f"{b}/a.html")[0]["checksum"]["value"] == head["ChecksumCRC64NVME"]
    os.chmod("a.html", 0o700)
    cairn("get", f"{b}/a.html")
    assert os.stat("a.html").st_mode & 0o777 == 0o700


def test_pipes_in_and_out_and_content_md5(cairn, b, proxy):
    cairn("put", f"{b}/in", *PARTS, "--content-md5", input=BIG[: 10 * MIB])
    assert [bool(sent.headers["Content-MD5"]) for sent in proxy.seen if sent.method == "PUT"] == [True, True]
    assert not any("checksum" in str(sent.headers) for sent in proxy.seen)
    cairn("cp", "-", f"{b}/end", input=b"end")
    assert cairn("cat", f"{b}/in", f"{b}/end") == BIG[: 10 * MIB] + b"end"
    assert cairn("cp", f"{b}/end", "-") == b"end"


def test_a_slash_means_the_contents_of_a_folder_and_odd_names_survive(cairn, b):
    odd = ["a b+c%20&<.txt", "d/ü?#", "d/line\nbreak", "d.x", " e "]
    for seed, name in enumerate(odd):
        make_file(Path("src", name), 10, seed)
    assert "--recursive" in cairn.fails("cp", "src", b)
    cairn("cp", "-r", "src", b)
    cairn("mv", "-r", f"{b}/src/", f"{b}/moved")
    assert b.keys() == sorted(f"moved/{name}" for name in odd)
    b.fill("moved/", "moved/empty/", "moved2/x")
    cairn("cp", "-r", f"{b}/moved", "out")
    assert tree(Path("out/moved")) == tree(Path("src")) and Path("out/moved/empty").is_dir()
    assert cairn("diff", "src", f"{b}/moved") == b""
    cairn("rm", "-r", f"{b}/moved")
    assert b.keys() == ["moved2/x"]


def test_globs_and_a_key_that_looks_like_one(cairn, b):
    b.fill("a.log", "b.txt", "d/c.log", "x*", "xy")
    assert names(cairn.json("ls", f"{b}/*.log")) == ["a.log"]
    cairn("cp", f"{b}/**/*.log", "out")
    assert list(tree(Path("out"))) == ["a.log", "d/c.log"]
    cairn("rm", f"{b}/x*")
    cairn.fails("rm", f"{b}/x*", "--no-glob", status=3)
    cairn("rm", f"{b}/*", "--exclude", "xy")
    assert b.keys() == ["d/c.log", "xy"]


def test_ls_du_find_and_tree(cairn, b):
    b.fill("a", "d/e/f.txt", "d/g", "h/i.txt")
    assert b.name in names(cairn.json("ls"))
    assert names(cairn.json("ls", b)) == ["a", "d/", "h/"]
    assert names(cairn.json("ls", "-r", f"{b}/d")) == ["e/f.txt", "g"]
    sums = [(line["path"], line["objects"], line["size"]) for line in cairn.json("du", b, "-d", 1)]
    assert sums == [(f"{b}/d/", 2, 12), (f"{b}/h/", 1, 7), (str(b), 4, 20)]
    assert cairn("find", b, "--name", "*.txt", "--larger", 7, "--print0") == f"{b}/d/e/f.txt\0".encode()
    assert cairn("find", b, "--older-than", "1d") == b""
    assert cairn("tree", b, "-d", 2).decode() == f"{b}/\n├── a\n├── d/\n│   ├── e/\n│   └── g\n└── h/\n    └── i.txt\n"


@pytest.mark.full
def test_listings_and_removals_go_past_the_first_page(service, cairn, b, s3):
    s3.put_bucket_versioning(Bucket=b.name, VersioningConfiguration={"Status": "Enabled"})
    keys = [f"k +{number:04}" for number in range(1005)]
    put_keys(service, b.name, keys)
    assert names(cairn.json("ls", b)) == keys
    assert "--force" in cairn.fails("rm", "-r", b)
    cairn("rm", "-rf", b)
    assert b.keys() == []
    assert len(cairn.json("undo", "-r", b)) == 1005
    assert "--force" in cairn.fails("rb", b)
    cairn("rb", "--force", b)
    assert "cairn mb" in cairn.fails("ls", b, status=3)


def test_sync_copies_what_changed_and_mirror_removes_the_rest(cairn, b):
    for name in ["same", "grown", "sneaky", "d/gone"]:
        make_file(Path("src", name), 10)
    routes = [("src", f"{b}/one"), (f"{b}/one", f"{b}/two"), (f"{b}/two", "out")]
    for route in routes:
        assert len(cairn.json("sync", *route)) == 4
        assert cairn.json("sync", *route) == []
    make_file(Path("src/grown"), 11)
    make_file(Path("src/sneaky"), 10, seed=1)
    os.utime("src/sneaky", (1, 1))
    os.rename("src/d/gone", "src/new")
    assert cairn("diff", *routes[0], status=1) == b"> d/gone\n! grown\n< new\n! sneaky\n"
    assert changes(cairn.json("sync", *routes[0])) == [("upload", "grown"), ("upload", "new")]
    assert changes(cairn.json("mirror", "--checksum", *routes[0])) == [("remove", "gone"), ("upload", "sneaky")]
    cairn("mirror", *routes[1])
    cairn("mirror", "--checksum", *routes[2])
    assert tree(Path("out")) == tree(Path("src")) and not Path("out/d").exists()
    # Changed within the second of its upload.
    make_file(Path("src/same"), 10, seed=2)
    os.utime("src/same", (1, b.head("one/same")["LastModified"].timestamp()))
    assert changes(cairn.json("sync", *routes[0])) == [("upload", "same")]


def test_a_dry_run_and_no_clobber_change_nothing(cairn, b, proxy):
    b.fill("a", "there")
    for name in ["a", "here"]:
        make_file(Path("src", name), 5)
    before = tree(Path())
    for command in [
        ("mv", "-r", "src", b), ("mv", "-r", b, "new"), ("mirror", "src", b), ("mirror", b, "src"), ("rm", "-r", b),
        ("rb", "-f", b), ("mb", f"{b}-2"), ("put", f"{b}/in"),
    ]:  # fmt: skip
        assert cairn(*command, "--dry-run").startswith(b"(dry run) ")
    for route in [("src/a", b), (f"{b}/a", "src")]:
        assert cairn("mv", "--no-clobber", *route).startswith(b"skip")
    assert {sent.method for sent in proxy.seen} == {"GET", "HEAD"}
    assert tree(Path()) == before and os.listdir() == ["src"]


def test_undo_brings_back_and_destroys_nothing(cairn, b, s3):
    assert "needs versioning" in cairn.fails("undo", f"{b}/a")
    v = Bucket(s3, f"{b.name}-v")
    cairn("mb", v, "--with-versioning")
    cairn("mb", "-p", v)
    v.fill("a", "ab")
    assert "no earlier version" in cairn.fails("undo", f"{v}/a")
    v["a"] = b"second"
    cairn("rm", f"{v}/a")
    for expected in [b"second", b"a"]:
        cairn("undo", f"{v}/a")
        assert v["a"] == expected
    ids = [line["id"] for line in cairn.json("ls", "--versions", f"{v}/a")]
    assert [cairn("cat", f"{v}/a", "--version-id", id) for id in ids] == [b"a", b"second", b"a"]
    cairn("rm", f"{v}/a", "--version-id", ids[0])
    assert v["a"] == b"second"
    cairn("rm", "--versions", "-f", f"{v}/a")
    assert [version["Key"] for version in s3.list_object_versions(Bucket=v.name)["Versions"]] == ["ab"]


def test_links_work_without_keys(cairn, b):
    assert requests.put(cairn("share", "--upload", f"{b}/a b").decode().strip(), data=b"x", timeout=60).ok
    link = cairn.json("share", f"{b}/a b", "--expires", "2h")[0]["url"]
    assert "X-Amz-Expires=7200" in link and requests.get(link, timeout=60).content == b"x"
    assert "7d" in cairn.fails("share", f"{b}/a b", "--expires", "8d")


def test_an_alias_is_private_and_copies_keep_headers_and_tags(cairn, b, s3, cluster, user):
    cairn("alias", "set", "far", cluster.gateway.url, user.access_key, input=user.secret_key.encode() + b"\n")
    file = cairn.home / ".config/cairn/aliases.toml"
    assert file.stat().st_mode & 0o777 == 0o600
    assert user.secret_key.encode() not in cairn("alias", "ls") + cairn("alias", "list", "--json")
    assert b.name in names(cairn.json("ls", "far", env=NO_AWS))
    headers = {"ContentType": "a/b", "CacheControl": "no-cache", "ContentEncoding": "gzip", "Metadata": {"m": "1"}}
    s3.put_object(Bucket=b.name, Key="a", Body=BIG, Tagging="t=a%20b", **headers)
    cairn("mv", f"{b}/a", f"far/{b.name}/b")
    cairn("mv", f"{b}/b", f"{b}/c")
    assert b.keys() == ["c"] and b["c"] == BIG and all(b.head("c")[name] == value for name, value in headers.items())
    assert s3.get_object_tagging(Bucket=b.name, Key="c")["TagSet"] == [{"Key": "t", "Value": "a b"}]
    cairn("alias", "rm", "far")
    assert "alias" in cairn.fails("ls", "far", status=3)
    file.chmod(0o644)
    assert "chmod 600" in cairn.fails("ls")


def test_profiles_and_the_variables_of_root_are_read(cairn, b, service, user, cluster):
    root = NO_AWS | cluster.environment | {"CAIRN_ENDPOINT": service.url}
    cairn("ls", b, env=root)
    (cairn.home / ".aws").mkdir()
    keys = f"aws_access_key_id={user.access_key}\naws_secret_access_key={user.secret_key}\n"
    (cairn.home / ".aws/config").write_text(f"[profile p]\nendpoint_url={service.url}\n{keys}")
    cairn("ls", b, env=NO_AWS | {"AWS_PROFILE": "p"})
    cairn("ls", b, "--profile", "p", env={"AWS_SECRET_ACCESS_KEY": "wrong", "http_proxy": "http://127.0.0.1:1"})
    # Root's keys do not go to the endpoint of a default profile.
    (cairn.home / ".aws/config").write_text("[default]\nendpoint_url=http://127.0.0.1:1\n")
    cairn("ls", b, env=root)


def test_errors_say_what_to_do(cairn, b):
    cairn.env |= {"AWS_MAX_ATTEMPTS": "1", "AWS_EC2_METADATA_DISABLED": "true"}
    no_keys = cairn.fails("ls", env=NO_AWS)
    assert "AWS_ACCESS_KEY_ID" in no_keys and "Attempted" not in no_keys
    assert "AWS_SECRET_ACCESS_KEY" in cairn.fails("ls", env={"AWS_SECRET_ACCESS_KEY": "wrong"}, status=4)
    assert "no response from http://127.0.0.1:1" in cairn.fails("diff", ".", b, "--endpoint", "http://127.0.0.1:1", status=2)
    assert '"code":"AccessDenied"' in cairn.fails("ls", b, "--no-sign-request", "--json", status=4)
    assert "does not exist" in cairn.fails("cat", f"{b}/none", status=3)
    assert "cairn mb" in cairn.fails("cat", f"{b}-none/a", status=3)
    Path("a").touch()
    assert "alias list" in cairn.fails("mv", "a", "typo/bucket/")
    assert "alias list" in cairn.fails("rm", "a")
    assert os.listdir() == ["a"]


def test_a_self_signed_server_is_trusted_when_it_is_named(cairn, cluster, tmp_path):
    port, ca = free_port(), tmp_path / "disk/tls-certificate.pem"
    arguments = ["server", "disk", "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}", "--tls-self-signed"]
    server = Process(arguments, cluster.environment, port, "log", ca)
    try:
        cairn.env |= NO_AWS | cluster.environment | {"CAIRN_ENDPOINT": server.url, "AWS_MAX_ATTEMPTS": "1"}
        assert "--ca FILE" in cairn.fails("ls")
        Path("bad.pem").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
        assert "bad.pem" in cairn.fails("ls", "--ca", "bad.pem")
        del cairn.env["AWS_MAX_ATTEMPTS"]
        cairn("mb", "s3://tls", "--ca", ca)
        cairn("put", "s3://tls/a", "--ca", ca, input=BIG)
        assert cairn("cat", "s3://tls/a", env={"AWS_CA_BUNDLE": str(ca)}) == BIG
    finally:
        server.stop()


def test_a_terminal_shows_rate_and_time_left(cairn, b):
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (24, 100))
    child = cairn.start("put", f"{b}/a", stderr=theirs, env={"TERM": "xterm", "NO_COLOR": None})
    os.close(theirs)
    shown = b""
    while b" left" not in shown:
        assert select.select([ours], [], [], 120)[0], shown
        shown += os.read(ours, 4096)
    child.kill()
    child.communicate()
    os.close(ours)
    assert b"B/s" in shown


def test_completions_and_manual_pages(cairn):
    Path("cairn.bash").write_bytes(cairn("completions", "bash"))
    asking = "source cairn.bash; COMP_WORDS=(cairn cp --enc); COMP_CWORD=2; _cairn cairn --enc cp; echo $COMPREPLY"
    assert run("bash", "-c", asking).stdout == "--encrypt-to\n"
    assert all(b"mirror" in cairn("completions", shell) for shell in ["zsh", "fish"])
    cairn("man", "man1", env={"CAIRN_AUDIT_WEBHOOK": "http://hush"})
    assert "delete everything in the target" in Path("man1/cairn-mirror.1").read_text()
    assert "hush" not in Path("man1/cairn-server.1").read_text()


def test_config_shows_each_source_and_no_secret(cairn):
    Path("c.toml").write_text("rack='f'\nregion='f'\ndomain=['a','b']\naudit_webhook='http://h/hush'\n")
    env = {"CAIRN_RACK": "e", "CAIRN_REGION": "e", "CAIRN_CLUSTER_SECRET": "hush" * 16, "CAIRN_CONFIG": "c.toml"}
    command = ["config", "show", "server", "--rack", "r", "--master-key-command", "echo hush"]
    [shown] = cairn.json(*command, env=env)
    found = [(shown[name]["source"], shown[name]["value"]) for name in ["rack", "region", "domain", "reserve"]]
    assert found == [("flag", "r"), ("environment", "e"), ("file", "a,b"), ("default", "1GiB")]
    assert shown["cache"]["value"] == "a share of --memory"
    assert "CAIRN_CLUSTER_SECRET" in shown and "hush" not in str(shown) + cairn(*command, env=env).decode()
    assert b"valid" in cairn("config", "check", env=env)
    assert "chunk_size" in cairn.fails("config", "check", "--chunk-size", "1")
    assert "none.pem" in cairn.fails("config", "check", "--tls-certificate", "none.pem", "--tls-key", "none.pem")
    for name, value in [("WEBHOOK", "htp://h/hush"), ("SYSLOG", "udp://h"), ("FILE", "none/log"), ("FILE", ".")]:
        error = cairn.fails("config", "check", env={f"CAIRN_AUDIT_{name}": value})
        assert "audit log" in error and "hush" not in error
    cairn("config", "check", "--audit-file", "log", "--audit-syslog", "tcp://h:1")
    assert os.listdir() == ["c.toml"]
    for text, said in [("rak='hush'", "rak"), ("\nevent_webhook='hush'", "line 2"), ("audit_webhook='hush", "line 1")]:
        Path("c.toml").write_text(text)
        error = cairn.fails("config", "check", env=env)
        assert said in error and "hush" not in error
