"""What could lose data in Cairn's own client: hostile keys, broken transfers, changes meanwhile, wrong arguments."""

import io
import json
import os
import re
import signal
import socket
from pathlib import Path

import pytest
from boto3.s3.transfer import TransferConfig

from harness.own_client import BIG, DENIED, MIB, PARTS, b, cairn, flipped, proxy, service  # noqa: F401
from harness.tools import eventually, make_file, tree

LAST_RANGE = f"bytes={10 * MIB}-{len(BIG) - 1}"


def damage(answer):
    if answer.method == "GET" and answer.headers["Content-Range"]:
        answer.body = flipped(answer.body)


def ranges(proxy):
    return [sent.headers["Range"] for sent in proxy.seen if sent.headers["Range"]]


def peak_memory(child):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{child.pid}/status").read_text())[1]) << 10


def test_no_key_is_written_outside_or_through_a_link_or_over_another(cairn, b, tmp_path):
    refused = ["../up", "x/../../up", f"{tmp_path}/absolute", "x//y", "link/in", "link/made/", "file-link", "a/b", "../made/"]
    b.fill("a", "good", *refused)
    outside = make_file(Path("outside/file"), 3)
    os.mkdir("out")
    os.symlink("../outside", "out/link")
    os.symlink("../outside/file", "out/file-link")
    assert len(cairn.fails("mv", "-r", b, "out", "-P", 1).splitlines()) == len(refused)
    assert b.keys() == sorted(refused)
    assert sorted(os.listdir()) == ["out", "outside"] and sorted(os.listdir("out")) == ["a", "file-link", "good", "link"]
    assert os.listdir("outside") == ["file"] and tree(Path("outside")) == {"file": outside}
    cairn("cp", f"{b}/../up", "chosen")
    assert Path("chosen").read_text() == "../up"


@pytest.mark.parametrize("algorithm", ["CRC64NVME", "CRC32", "CRC32C", "SHA1", "SHA256"])
def test_damage_on_the_way_down_is_found_and_replaces_nothing(cairn, b, s3, proxy, algorithm):
    s3.upload_fileobj(io.BytesIO(BIG), b.name, "a", {"ChecksumAlgorithm": algorithm}, Config=TransferConfig(MIB, 2, 6 * MIB))
    assert cairn.json("get", f"{b}/a")[0]["verified"]
    proxy.meddle(after=damage)
    assert "checksum does not match" in cairn.fails("mv", f"{b}/a", ".")
    assert Path("a").read_bytes() == BIG and os.listdir() == b.keys() == ["a"]


def test_without_a_checksum_the_etag_serves_or_mv_reads_twice(cairn, b, s3, proxy):
    def old_store(answer):
        del answer.headers["x-amz-checksum-crc32"]
        if len(ranges(proxy)) == 1:
            damage(answer)

    b.fill("plain")
    s3.put_object(Bucket=b.name, Key="sealed", Body=b"sealed", ServerSideEncryption="AES256")
    for key, said in [("plain", "checksum does not match"), ("sealed", "the source is kept")]:
        proxy.meddle(after=old_store)
        assert said in cairn.fails("mv", f"{b}/{key}", ".")
        cairn("mv", f"{b}/{key}", ".")
        assert Path(key).read_text() == key


def test_a_range_that_breaks_off_is_asked_for_again(cairn, b, proxy):
    b.fill("whole")
    proxy.meddle(after=lambda answer: len(ranges(proxy)) == 1 and setattr(answer, "body", b"wh"))
    assert cairn("cat", f"{b}/whole") == b"whole" and len(ranges(proxy)) == 2


@pytest.mark.parametrize("meanwhile", ["nothing", "object", "partial"])
def test_a_download_resumes_only_what_is_unchanged(cairn, b, proxy, meanwhile):
    b["a"] = expected = BIG
    proxy.meddle(lambda request: request.headers["Range"] == LAST_RANGE and DENIED)
    cairn.fails("get", f"{b}/a", *PARTS, status=4)
    assert not Path("a").exists()
    proxy.meddle()
    if meanwhile == "object":
        b["a"] = expected = flipped(BIG)
    if meanwhile == "partial":
        partial = Path(max(os.listdir(), key=os.path.getsize))
        partial.write_bytes(flipped(partial.read_bytes()))
        assert "checksum" in cairn.fails("get", f"{b}/a", *PARTS)
    cairn("get", f"{b}/a", *PARTS)
    assert Path("a").read_bytes() == expected and os.listdir() == ["a"]
    assert (ranges(proxy) == [LAST_RANGE]) == (meanwhile == "nothing")


def test_an_object_that_changes_between_ranges_is_not_mixed(cairn, b, proxy):
    b["a"] = BIG
    proxy.meddle(lambda request: request.headers["Range"] == LAST_RANGE and b.__setitem__("a", BIG[::-1]))
    assert "PreconditionFailed" in cairn.fails("get", f"{b}/a", *PARTS)
    assert not Path("a").exists()


@pytest.mark.parametrize("meanwhile, again", [("nothing", 123), ("file", len(BIG)), ("hidden", 5 * MIB + 123), ("abort", len(BIG))])
def test_an_upload_resumes_only_what_is_unchanged(cairn, b, proxy, meanwhile, again):
    Path("a").write_bytes(BIG)
    os.utime("a", (1, 1))
    proxy.meddle(lambda request: "partNumber=3" in request.path and DENIED)
    assert "to resume the upload" in cairn.fails("mv", "a", b, *PARTS, status=4)
    assert b.keys() == [] and len(cairn.json("ls", "--incomplete", b)) == 1
    if meanwhile in ["file", "hidden"]:
        Path("a").write_bytes(flipped(BIG))
    if meanwhile == "hidden":
        os.utime("a", (1, 1))
    if meanwhile == "abort":
        cairn("rm", "--incomplete", f"{b}/a")
    proxy.meddle()
    cairn("cp", "a", b, *PARTS)
    assert proxy.sent() == again and b["a"] == Path("a").read_bytes() and b.uploads() == [] and tree(cairn.home) == {}


def test_a_file_that_changes_while_it_is_read_makes_no_object(cairn, b, proxy):
    Path("a").write_bytes(BIG)
    proxy.meddle(lambda request: "partNumber=1" in request.path and os.truncate("a", 9 * MIB))
    assert "was changed" in cairn.fails("cp", "a", b, *PARTS)
    assert b.keys() == []


def test_mv_keeps_a_source_that_was_damaged_on_the_way_or_written_meanwhile(cairn, b, proxy):
    Path("a").write_text("old")
    proxy.meddle(lambda request: setattr(request, "body", flipped(request.body)))
    cairn.fails("mv", "a", b)
    assert b.keys() == []
    proxy.meddle(after=lambda answer: Path("a").write_text("newer"))
    assert "the source is kept" in cairn.fails("mv", "a", b)
    assert Path("a").read_text() == "newer"
    proxy.meddle(lambda request: request.method == "DELETE" and b.fill("a"))
    assert "the source is kept" in cairn.fails("mv", f"{b}/a", f"{b}/b")
    assert (b["a"], b["b"]) == (b"a", b"old")


def test_nothing_is_moved_or_mirrored_onto_itself_by_any_url(cairn, b, cluster):
    b.fill("d/a", "e/a")
    cairn("alias", "set", "other", cluster.gateway.url)
    for same in [b, f"other/{b.name}"]:
        assert "same object" in cairn.fails("mv", f"{b}/d/a", f"{same}/d/")
        cairn.fails("mv", "-r", f"{b}/d", same)
        assert "overlap" in cairn.fails("mv", "-r", f"{b}/d/", f"{same}/d/in")
        assert "overlap" in cairn.fails("mirror", f"{b}/d", same)
        cairn.fails("mv", f"{b}/e/a", f"{b}/d/a", f"{same}/d/")
    assert b.keys() == ["d/a", "e/a"] and b["d/a"] == b"d/a"
    assert "another source" in cairn.fails("mv", f"{b}/d/a", f"{b}/e/a", b)
    assert b.keys() == ["a", "e/a"] and b["a"] == b"d/a"


def test_mirror_spares_what_is_excluded_behind_a_link_or_written_meanwhile(cairn, b, proxy):
    b.fill("cache/x", "gone", "link/x", "rewritten", "x.tmp")
    os.mkdir("src")
    assert "is empty" in cairn.fails("mirror", "src", b)
    cairn.fails("mirror", "typo", b, status=3)
    make_file(Path("src/a"), 1)
    os.symlink("nowhere", "src/link")
    proxy.meddle(lambda request: request.method == "POST" and b.__setitem__("rewritten", b"new"))
    assert "rewritten" in cairn.fails("mirror", "src", b, "--exclude", "cache", "--exclude", "*.tmp")
    assert b.keys() == ["a", "cache/x", "link/x", "rewritten", "x.tmp"]


def test_mirror_removes_nothing_after_an_error(cairn, b, proxy):
    def promise_more(answer):
        del answer.headers["Content-Length" if "list-type" in answer.path else ""]
        answer.body = answer.body.replace(b"false</IsTruncated>", b"true</IsTruncated><NextContinuationToken>t</NextContinuationToken>")

    b.fill("m")
    make_file(Path("out/a"), 1)
    for second_page in [DENIED, (200, b""), (200, b"<ListBucketResult></ListBucketResult>")]:
        proxy.meddle(lambda request: "continuation-token" in request.path and second_page, promise_more)
        assert "nothing was removed" in cairn.fails("mirror", b, "out")
        assert sorted(os.listdir("out")) == ["a", "m"]
    os.remove("out/m")
    proxy.meddle(lambda request: request.method == "PUT" and DENIED)
    assert "nothing was removed" in cairn.fails("mirror", "out", b)
    proxy.meddle()
    open(b"out/\xff", "w").close()
    assert "nothing was removed" in cairn.fails("mirror", "out", b)
    assert b.keys() == ["a", "m"]


def test_each_key_that_is_not_removed_is_told(cairn, b, s3):
    b.fill("a", "kept", "z")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": f"arn:aws:s3:::{b.name}/kept"}
    s3.put_bucket_policy(Bucket=b.name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    out, err = cairn.run("rm", "-rf", b, status=4)
    assert out.decode() == f"remove: {b}/a\nremove: {b}/z\n" and f"{b}/kept" in err and b.keys() == ["kept"]


def test_keys_cannot_steer_a_terminal(cairn, b):
    key = "../\x1b[2J\r\x9b"
    b.fill(key, "z")
    assert cairn.json("find", b)[0]["name"] == key
    shown = [cairn.fails("cp", "-r", b, ".")]
    commands = [("ls", "-r", b), ("tree", b), ("find", b, "--json"), ("stat", f"{b}/{key}"), ("rm", "-rf", b)]
    for text in shown + [cairn(*command).decode() for command in commands]:
        assert "\\u001b" in text and not set(text) & set("\x1b\r\x9b")
    assert b.keys() == []


def test_a_closed_pipe_ends_quietly_and_a_full_disk_does_not(cairn, b):
    b.fill("a")
    reader, writer = os.pipe()
    os.close(reader)
    for command in [("ls", b), ("cat", f"{b}/a"), ("completions", "bash")]:
        assert cairn.fails(*command, stdout=writer, status=141) == ""
    os.close(writer)
    with open("/dev/full", "wb") as full:
        assert "No space" in cairn.fails("cat", f"{b}/a", stdout=full)


def test_an_interrupted_stream_leaves_no_object_and_no_parts(cairn, b, proxy):
    with cairn.start("put", f"{b}/a", *PARTS) as child:
        child.stdin.write(BIG)
        child.stdin.flush()
        eventually(proxy.sent)
        child.send_signal(signal.SIGINT)
        assert child.wait(120) == 130
    assert b.keys() == b.uploads() == []


@pytest.mark.isolated
def test_a_long_stream_takes_little_memory(cairn, b):
    # Each thread has a heap of its own; the bound must not depend on the cores of the machine.
    cairn.env["TOKIO_WORKER_THREADS"] = "2"
    with cairn.start("put", f"{b}/a", *PARTS) as child:
        for _ in range(250):
            child.stdin.write(BIG[:MIB])
        assert peak_memory(child) < 200 * MIB
        child.communicate(timeout=300)
    with cairn.start("cat", f"{b}/a", *PARTS) as child:
        assert all(child.stdout.read(MIB) == BIG[:MIB] for _ in range(248))
        assert peak_memory(child) < 200 * MIB


def test_an_empty_pattern_is_refused_and_a_final_slash_means_folders(cairn, b):
    b.fill("a", "d/a/x", "d/y")
    for option, pattern in [("--include", ""), ("--include", "/"), ("--exclude", ""), ("--exclude", "./")]:
        assert "is empty" in cairn.fails("rm", "-rf", b, option, pattern)
    cairn("sync", b, "out")
    for place in [b, "out"]:
        for option, name in [("--exclude=*/", "a"), ("--include=a/", "d/a/x"), ("--include=d/*/", "d/a/x")]:
            assert [line["name"] for line in cairn.json("find", place, option)] == [name]


def test_what_looks_like_a_dry_run_removes_nothing(cairn, b):
    b.fill("extra")
    make_file(Path("src/a"), 1)
    assert "--dry-run" in cairn.fails("mirror", "--no-clobber", "src", b)
    cairn.fails("mirror", "-n", "src", b, status=2)
    cairn.fails("mv", "-n", "src/a", b, status=2)
    assert b.keys() == ["extra"]


def test_no_source_overwrites_another_deep_in_the_target(cairn, b):
    b.fill("t/sub/f", "x/sub/f", "y")
    for sources in [("-r", f"{b}/x/", f"{b}/t/sub/f"), (f"{b}/t/sub/f", f"{b}/x/**")]:
        assert "could overwrite" in cairn.fails("mv", *sources, f"{b}/t/")
    cairn("mv", f"{b}/t/sub/f", f"{b}/y", f"{b}/t/")
    assert b.keys() == ["t/f", "t/y", "x/sub/f"] and b["t/f"] == b"t/sub/f"


def test_a_mistyped_alias_does_not_become_a_directory(cairn, b):
    b.fill("a")
    for command in [("mv", f"{b}/a", "hmoe/vault/a"), ("sync", b, "hmoe/vault")]:
        assert "./hmoe/vault" in cairn.fails(*command)
    assert os.listdir() == []
    cairn("cp", f"{b}/a", "./new/one/a")
    cairn("sync", b, "new/two")
    assert sorted(tree(Path("new"))) == ["one/a", "two/a"]


def test_a_glob_for_a_whole_bucket_needs_force(cairn, b):
    b.fill("a", "d/b", "d/c.log")
    for glob, *options in [("**",), ("**/*",), ("*", "-r"), ("?*", "-r"), ("{*,x}", "-r"), ("[!.]*", "-r")]:
        assert "--force" in cairn.fails("rm", f"{b}/{glob}", *options)
    cairn("rm", f"{b}/**/*.log")
    cairn("rm", f"{b}/d/**")
    assert b.keys() == ["a"]


def test_sizes_select_no_delete_markers_and_no_uploads(cairn, b, s3):
    s3.put_bucket_versioning(Bucket=b.name, VersioningConfiguration={"Status": "Enabled"})
    b["a"], b["empty"] = b"a", b""
    cairn("rm", f"{b}/a")
    s3.create_multipart_upload(Bucket=b.name, Key="u")
    for which in ["--versions", "--incomplete"]:
        cairn("rm", "-rf", b, which, "--smaller", 1)
    assert b.keys() == [] and len(b.uploads()) == 1


def test_a_file_that_is_edited_on_its_way_is_sent_again_but_not_for_ever(cairn, b, proxy):
    def edit(request):
        if request.method == "PUT" and edits:
            Path("src/a").write_text(edits.pop(0))
            os.utime("src/a", (1, len(edits)))

    make_file(Path("src/a"), 1)
    proxy.meddle(edit)
    edits = ["1"]
    cairn("sync", "src", b)
    assert b["a"] == b"1"
    edits = list("23456")
    assert "out of date" in cairn.fails("sync", "src", f"{b}/other")
    assert edits == list("56")


def test_one_signal_ends_a_command_whose_output_is_not_read(cairn, b):
    b["a"] = BIG
    with cairn.start("cat", f"{b}/a") as child:
        assert child.stdout.read(1)
        child.terminate()
        assert child.wait(120) == 130


def test_the_proxy_drops_a_request_that_breaks_off(proxy):
    with socket.create_connection(proxy.server_address, 120) as connection:
        connection.sendall(b"PUT /b/a HTTP/1.1\r\nContent-Length: 2\r\n\r\nx")
        connection.shutdown(socket.SHUT_WR)
        assert connection.recv(1) == b"" and proxy.seen == []
