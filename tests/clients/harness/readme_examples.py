"""Runs the README's upload examples."""

import shutil

import pytest

from harness.pages import TOP, blocks, follow
from harness.tools import require_fuse

README = TOP / "README.md"
# In the README's order: the first one creates the bucket.
CLIENTS = ["aws", "rclone", "curl"]
VARIABLES = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL"]


def run_example(client, service, bucket, content, directory):
    """Has `client` upload a file with `content` and read it back."""
    if not shutil.which(client):
        pytest.skip(f"{client} is not installed")
    if client == "rclone":
        require_fuse()
    [example] = [text for _, text in blocks(README.read_text()) if f"{client}.md" in text]
    (directory / README.name).write_bytes(content)
    variables = {name: service.environment()[name] for name in VARIABLES}

    script = f"```sh\n{example.replace('my-bucket', bucket)}```\n```text\nOK\n```"
    follow(script, directory, variables | {"TMPDIR": str(directory)}, cleanup="fusermount3 -uz tmp.*")

    assert service.client().get_object(Bucket=bucket, Key=f"{client}.md")["Body"].read() == content
