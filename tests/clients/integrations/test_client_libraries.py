"""Recipes whose program is not at hand: their settings go to the S3 library that the program is built on."""

import json
import pathlib
import string

import pytest
import yaml

from harness.pages import TOP, blocks, follow, program
from integrations.test_client_pages import home, page, variables
from s3.encryption.test_secrets import store
from harness.tools import run

pytestmark = pytest.mark.full

LIBRARIES = TOP / "tests/clients/libraries"


def arguments(name, command, home, variables):
    """Follows a page, and gives the arguments of `command` instead of running it, and what stands after each."""
    follow(f"```sh\n{command}() {{ printf '%s\\n' \"$@\" >> arguments; }}\n```\n{page(name)}", home, variables)
    words = pathlib.Path(home, "arguments").read_text().splitlines()
    return words, dict(zip(words, words[1:]))


def keys(variables):
    return {name: variables[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}


def go(test, **settings):
    assert f"--- PASS: {test}" in run(program("libraries", "go"), "-test.v", "-test.run", test, env=settings).stdout


def test_the_settings_of_gitlab_work_with_fog(variables):
    [(_, text)] = blocks(page("gitlab"))
    for key in keys(variables).values():
        text = text.replace("...", key, 1)
    run(program("ruby"), LIBRARIES / "gitlab.rb", text.replace("https://s3.example.com", variables["AWS_ENDPOINT_URL"]), env={})


def test_the_settings_of_mountpoint_work_with_its_client(variables, home):
    words, _ = arguments("mountpoint", "mount-s3", home, variables)
    run(program("python", "mountpoint/bin"), LIBRARIES / "mountpoint.py", *words, env=keys(variables))


def test_the_settings_of_velero_work_with_the_sdk_for_go(variables, home):
    _, after = arguments("velero", "velero", home, variables | {"PLUGIN_VERSION": "any"})
    location = dict(pair.split("=") for pair in after["--backup-location-config"].split(","))
    go("TestVelero", bucket=after["--bucket"], AWS_SHARED_CREDENTIALS_FILE=f"{home}/{after['--secret-file']}", **location)


def test_the_settings_of_kopia_work_with_minio_go(variables, home):
    words, after = arguments("kopia", "kopia", home, variables)
    go("TestKopia", bucket=after["--bucket"], endpoint=after["--endpoint"], tls=str("--disable-tls" not in words), **keys(variables))


def test_the_settings_of_loki_pass_the_acceptance_test_of_objstore(variables, home):
    [(_, text)] = blocks(page("loki"))
    text = text.replace("127.0.0.1:9000", variables["AWS_ENDPOINT_URL"].removeprefix("http://"))
    settings = yaml.safe_load(string.Template(text).substitute(variables))["storage_config"]["object_store"]["s3"]
    follow("```sh\ncairn mb s3://loki\n```", home, variables)
    names = {"bucket_name": "bucket", "access_key_id": "access_key", "secret_access_key": "secret_key"}
    go("TestLoki", config=json.dumps({names.get(name, name): value for name, value in settings.items()}))
