"""The examples of docs/reference/test-server.md work as written. test_wheel.py runs those that need the wheel."""

import json
import os
import shlex

import boto3
import botocore.config
import pytest
import yaml

from harness.pages import DOCS, PATH, follow, running, section
from harness.ports import free_port
from harness.tools import eventually, run

PAGE = "reference/test-server.md"


def example(name, port):
    """Returns a YAML file of docs/examples, with a free loopback port instead of 9000."""
    text = (DOCS / "examples" / name).read_text()
    for host in ["0.0.0.0", "127.0.0.1", "s3"]:
        text = text.replace(f"{host}:9000", f"127.0.0.1:{port}")
    return yaml.safe_load(text)


def environment(directory):
    return {"PATH": PATH, "HOME": str(directory), "TMPDIR": str(directory), "AWS_EC2_METADATA_DISABLED": "true"}


def client(variables):
    return boto3.client(
        "s3",
        endpoint_url=variables["AWS_ENDPOINT_URL"],
        region_name=variables["AWS_DEFAULT_REGION"],
        aws_access_key_id=variables["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
        config=botocore.config.Config(retries={"total_max_attempts": 1}),
    )


@pytest.mark.needs("curl")
def test_the_compose_service_becomes_healthy_and_takes_a_rule_from_curl(tmp_path):
    services = example("compose.yaml", free_port())["services"]
    server, variables = services["s3"], services["tests"]["environment"]
    with running("cairn", *shlex.split(server["command"]), env=environment(tmp_path) | server["environment"]):
        eventually(lambda: run(*server["healthcheck"]["test"][1:], env=environment(tmp_path), ok=None).returncode == 0)
        s3 = client(variables)
        s3.create_bucket(Bucket="photos")
        follow(section(PAGE, "Fault injection"), tmp_path, variables)
        with pytest.raises(s3.exceptions.ClientError, match="InternalError"):
            s3.get_object(Bucket="photos", Key="key")


def test_the_github_job_starts_a_server_for_its_later_steps(tmp_path):
    job = example("github-actions.yaml", free_port())["jobs"]["test"]
    [script] = [step["run"] for step in job["steps"] if step.get("name") == "Start Cairn"]
    variables = environment(tmp_path) | job["env"] | {"RUNNER_TEMP": str(tmp_path)}
    with running("bash", "-ec", script, env=variables) as step:
        assert step.wait(90) == 0
        client(job["env"]).create_bucket(Bucket="photos")
        ready = json.loads((tmp_path / "cairn.json").read_text())
        assert os.getpgid(ready["pid"]) == step.pid
    documented = section(PAGE, "A temporary server")
    assert [field for field in ready if f"`{field}`" not in documented] == []
