"""The README stays short, and its commands work when pasted into a shell."""

import os
import shutil

import pytest
from pages import TOP, blocks, follow

README = TOP / "README.md"
VARIABLES = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL"]


def test_the_readme_fits_on_two_screens():
    assert len(README.read_text().splitlines()) <= 130


@pytest.mark.parametrize("client", ["aws", "rclone", "curl"])
def test_the_example_uploads_a_file_and_reads_it_back(client, service, s3, bucket, tmp_path):
    if not shutil.which(client):
        pytest.skip(f"{client} is not installed")
    if client == "rclone" and not (os.access("/dev/fuse", os.W_OK) and shutil.which("fusermount3")):
        pytest.skip("FUSE is not available")
    if client == "aws":
        # This example creates the bucket.
        s3.delete_bucket(Bucket=bucket)
    [example] = [text for _, text in blocks(README.read_text()) if f"{client}.md" in text]
    shutil.copy(README, tmp_path)
    variables = {name: service.environment()[name] for name in VARIABLES}

    script = f"```sh\n{example.replace('my-bucket', bucket)}```\n```text\nOK\n```"
    follow(script, tmp_path, variables | {"TMPDIR": str(tmp_path)}, cleanup="fusermount3 -uz tmp.*")

    assert s3.get_object(Bucket=bucket, Key=f"{client}.md")["Body"].read() == README.read_bytes()
