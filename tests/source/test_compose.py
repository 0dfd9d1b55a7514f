"""Rules for docker/compose.yaml that only a real engine would otherwise check."""

import pathlib
import re

TOP = pathlib.Path(__file__).resolve().parents[2]


def test_one_service_builds_the_image_and_git_ignores_its_secrets():
    text = (TOP / "docker/compose.yaml").read_text()
    assert len(re.findall(r"^ +build:", text, re.M)) == 1
    assert text.count("image: cairn\n") == text.count("pull_policy: never\n") == 1
    assert "/docker/.env" in (TOP / ".gitignore").read_text().splitlines()


def test_the_runtime_stage_installs_curl_and_ca_certificates():
    stage = (TOP / "docker/Dockerfile").read_text().split(" AS runtime\n")[1].split("\nFROM ")[0]
    assert {"curl", "ca-certificates"} <= set(re.search(r"apt-get install.*", stage)[0].split())
