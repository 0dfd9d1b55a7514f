"""The chart's backup job. Its containers run as plain processes of the pod's user, against a real server."""

import json
import os
import secrets
import shutil
import tempfile
from pathlib import Path

import pytest

from conftest import BINARY
from distribution.test_helm import CHART, REQUIRED, render
from harness.pages import program
from harness.sites import Site
from harness.tools import run

pytestmark = pytest.mark.full

JOB = "backup.schedule=0 3 * * *,backup.existingSecret=vault"


def pod_of(things):
    return things["CronJob/c-backup"]["spec"]["jobTemplate"]["spec"]["template"]


@pytest.mark.parametrize(
    ("values", "cause"),
    [
        (JOB, "either"),
        (f"{JOB},backup.destination=/tmp/lost", "backup.existingClaim"),
        (f"{JOB},backup.destination=s3://a", "backup.s3Endpoint"),
        (f"{JOB},backup.existingClaim=a,gateway.tlsSecret=tls", "backup.endpoint"),
        ("backup.existingSecret=vault,backup.existingClaim=a", "backup.schedule"),
    ],
)
def test_a_job_that_could_not_work_is_refused(values, cause):
    assert cause in run(program("helm"), "template", CHART, "--set", f"{REQUIRED},{values}", ok=False).stderr


def test_every_pod_has_a_temporary_directory_and_the_job_may_reach_s3():
    assert "CronJob/c-backup" not in render() | render("backup=null")
    things = render(JOB, "backup.destination=s3://a,backup.s3Endpoint=https://example.org")
    servers = [things[name]["spec"]["template"] for name in ("StatefulSet/c-storage", "Deployment/c-gateway")]
    for pod in [*servers, pod_of(things)]:
        assert {"name": "tmp", "emptyDir": {}} in pod["spec"]["volumes"]
        assert {"name": "tmp", "mountPath": "/tmp"} in pod["spec"]["containers"][0]["volumeMounts"]
    job = {"podSelector": {"matchLabels": pod_of(things)["metadata"]["labels"]}}
    assert {"ports": [{"port": 9000, "protocol": "TCP"}], "from": [job]} in things["NetworkPolicy/c"]["spec"]["ingress"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as the pod's user")
def test_the_job_backs_up_and_prunes_with_a_key_that_root_owns(tmp_path, request):
    site = Site(tmp_path / "site").start()
    request.addfinalizer(site.kill)
    pod = pod_of(render(JOB, "backup.existingClaim=a,backup.prune={--keep-last,1}"))["spec"]
    user, group = pod["securityContext"]["runAsUser"], pod["securityContext"]["fsGroup"]
    # Other users cannot enter pytest's directories.
    root = Path(tempfile.mkdtemp())
    request.addfinalizer(lambda: shutil.rmtree(root))
    root.chmod(0o755)
    binary = shutil.copy(BINARY, root)
    for mount in pod["containers"][0]["volumeMounts"]:
        (directory := root / mount["mountPath"][1:]).mkdir()
        os.chown(directory, 0, group)
        directory.chmod(0o770)
    (key := root / "secret/backup.key").write_text(secrets.token_hex(32))
    os.chown(key, 0, group)
    key.chmod(next(volume["secret"]["defaultMode"] for volume in pod["volumes"] if "secret" in volume))

    def local(text):
        return f"{root}{text}" if text.startswith("/") else text.replace("http://c-s3:9000", site.url)

    def start(container, ok=True):
        variables = {"TMPDIR": local("/tmp")}
        for one in container["env"]:
            secret = one.get("valueFrom", {}).get("secretKeyRef")
            variables[one["name"]] = site.environment[secret["key"]] if secret else local(one["value"])
        as_user = [shutil.which("setpriv"), f"--reuid={user}", f"--regid={group}", "--clear-groups"]
        return run(*as_user, binary, *map(local, container["args"]), env=variables, ok=ok)

    for container in (pod["initContainers"] + pod["containers"]) * 2:
        start(container)
    report = json.loads(run(binary, "backup", "verify", root / "backup", "--key-file", key, "--json").stdout)
    assert [backup["complete"] for backup in report["backups"]] == [True]

    os.chown(key, user, group)
    assert "chmod 600" in start(pod["initContainers"][0], ok=False).stderr
