"""The README's clients work at every stage of a rolling upgrade from each of the last two releases, and an
upgrade that is not finished can be taken back."""

import os

import pytest

from conftest import BINARY
from harness.pages import TOP
from harness.readme_examples import CLIENTS, run_example
from harness.releases import PREVIOUS_RELEASE
from harness.server_process import servers
from harness.tools import run


@pytest.mark.full
@pytest.mark.parametrize("release", ["ca6c5ad4", PREVIOUS_RELEASE])
def test_the_clients_upload_and_read_back_while_each_node_is_upgraded(tmp_path, release):
    old = run(TOP / "scripts/build-old-release", release).stdout.strip()
    contents = {}

    def use_clients(node):
        bucket = f"stage-{len(contents)}"
        with open(old, "rb") as file:
            # Long enough for a multipart upload, and different each time, so that every stage writes new chunks.
            file.seek(len(contents) << 20)
            contents[bucket] = file.read(12 << 20)
        for client in CLIENTS:
            run_example(client, node.service, bucket, contents[bucket], tmp_path)

    with servers(tmp_path, 1, 1, 1) as nodes:
        for node in nodes:
            node.start([old])
        for node in nodes:
            node.wait_until_healthy()
        use_clients(nodes[0])
        for node, other in zip(nodes, nodes[1:] + nodes[:1], strict=True):
            node.stop()
            use_clients(other)
            node.start()
            node.wait_until_healthy()
            use_clients(node)
        nodes[0].command("upgrade", "finish")
        s3 = nodes[0].service.client()
        for bucket, content in contents.items():
            for client in CLIENTS:
                assert s3.get_object(Bucket=bucket, Key=f"{client}.md")["Body"].read() == content
        nodes[0].wait_until_healthy()
        nodes[0].command("fsck", "--verify")


@pytest.mark.full
def test_an_unfinished_upgrade_is_taken_back_with_all_that_was_written_meanwhile(tmp_path):
    """Follows "Go back" in docs/guide/upgrade.md."""
    old = run(TOP / "scripts/build-old-release", PREVIOUS_RELEASE).stdout.strip()
    contents = {}

    def write_and_check_all(node):
        s3 = node.service.client()
        bucket = f"stage-{len(contents)}"
        s3.create_bucket(Bucket=bucket)
        contents[bucket] = {str(size): os.urandom(size) for size in [10, 10 << 10, 9 << 20]}
        for key, content in contents[bucket].items():
            s3.put_object(Bucket=bucket, Key=key, Body=b"overwritten")
            s3.put_object(Bucket=bucket, Key=key, Body=content)
        for bucket, objects in contents.items():
            for key, content in objects.items():
                assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == content

    with servers(tmp_path, 1, 1, 1) as nodes:
        for node in nodes:
            node.start([old])
        for node in nodes:
            node.wait_until_healthy()
        write_and_check_all(nodes[0])
        for binary in [BINARY, old]:
            for node in nodes:
                node.stop()
                node.start([binary])
                node.wait_until_healthy()
                write_and_check_all(node)
        run(old, "fsck", "--verify", env=nodes[0].service.environment())
