"""Runs commands in a shell without any of the user's settings."""

import os
from pathlib import Path

from conftest import Keys
from harness.tools import run


def paste(commands: str, home: Path) -> str:
    """Runs commands in a shell that has no settings, and returns their output."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(home), "AWS_EC2_METADATA_DISABLED": "true"}
    return run("sh", "-ec", commands, env=environment).stdout


def copy_with_default_rclone(url: str, keys: Keys, bucket: str, home: Path) -> None:
    (home / "copied.txt").write_text("copied")
    commands = f"""
        rclone config create plain s3 provider=Other endpoint={url} \
            access_key_id={keys.access_key} secret_access_key={keys.secret_key} >/dev/null
        rclone copy ~/copied.txt plain:{bucket}
        rclone cat plain:{bucket}/copied.txt
    """
    assert paste(commands, home) == "copied"
