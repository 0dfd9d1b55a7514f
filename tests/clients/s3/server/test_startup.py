"""Starting a server as a MinIO user or a test harness would: variables, addresses, directories, banner, ready file."""

import contextlib
import dataclasses
import json
import os
import pathlib
import re
import signal
import subprocess

import boto3
import pytest
import requests

from conftest import BINARY
from harness.expect import error
from harness.ports import free_port
from harness.tools import eventually, is_quick_build, run

MINIO = {"MINIO_ROOT_USER": "admin@example.org", "MINIO_ROOT_PASSWORD": "it's a $ecret"}
CAIRN = {"CAIRN_ROOT_ACCESS_KEY": "cairn-root", "CAIRN_ROOT_SECRET_KEY": "cairn-secret"}
FREE_PORT = ["--listen", "localhost:0"]


def environment(variables):
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("CAIRN_", "MINIO_", "AWS_"))}
    return inherited | {"CAIRN_RESERVE": "64MiB"} | {name: str(value) for name, value in variables.items()}


@dataclasses.dataclass
class Started:
    child: subprocess.Popen
    ready: dict
    log: pathlib.Path

    def client(self, **options):
        keys = {"aws_access_key_id": self.ready["access_key"], "aws_secret_access_key": self.ready["secret_key"]}
        defaults = keys | {"endpoint_url": self.ready["endpoint"], "region_name": self.ready["region"]}
        return boto3.client("s3", **defaults | options)


@contextlib.contextmanager
def started(directory, *arguments, **variables):
    """Runs `cairn` in `directory` until the block ends, and checks that it then exits cleanly."""
    ready, log = directory / "ready.json", directory / "log"
    with log.open("w") as out:
        command = [BINARY, *arguments, "--ready-file", ready.name]
        child = subprocess.Popen(command, cwd=directory, env=environment(variables), stdout=out, stderr=out)
    try:
        eventually(lambda: child.poll() is not None or (ready.exists() and "pid" in ready.read_text()))
        assert child.poll() is None, log.read_text()
        yield Started(child, json.loads(ready.read_text()), log)
        child.send_signal(signal.SIGTERM)
        assert child.wait(60) == 0, log.read_text()
        assert not ready.exists()
    finally:
        child.kill()
        child.wait()


def refused(directory, *arguments, **variables):
    """Returns the error of a command that must fail without creating anything in `directory`."""
    before = set(directory.rglob("*"))
    done = subprocess.run(
        [BINARY, *arguments], cwd=directory, env=environment(variables), capture_output=True, text=True, timeout=60
    )
    assert done.returncode in (1, 2), done.stderr
    assert set(directory.rglob("*")) == before
    return done.stderr


def settings(*flags, **variables):
    shown = json.loads(run(BINARY, "config", "show", "server", "--json", *flags, env=environment(variables)).stdout)
    return {name: (row["value"], row["source"]) for name, row in shown.items()}


def test_minios_variables_configure_the_server_and_ignored_ones_are_named(tmp_path):
    port, console = free_port(), free_port()
    variables = MINIO | {
        "MINIO_ADDRESS": f"localhost:{port}",
        "MINIO_CONSOLE_ADDRESS": f"localhost:{console}",
        "MINIO_REGION_NAME": "eu-west-3",
        "MINIO_KMS_AUTO_ENCRYPTION": "on",
        "MINIO_DEFAULT_BUCKETS": "one,two",
        "MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN": "a-token",
        "MINIO_UPDATE": "off",
    }
    with started(tmp_path, "server", "data", **variables) as server:
        assert server.ready["endpoint"] == f"http://127.0.0.1:{port}"
        assert server.ready["console"] == f"http://127.0.0.1:{console}/_cairn/console"
        s3 = server.client(
            aws_access_key_id=MINIO["MINIO_ROOT_USER"], aws_secret_access_key=MINIO["MINIO_ROOT_PASSWORD"]
        )
        assert [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] == ["one", "two"]
        assert s3.get_bucket_location(Bucket="one")["LocationConstraint"] == "eu-west-3"
        assert s3.put_object(Bucket="one", Key="a", Body=b"a")["ServerSideEncryption"] == "AES256"
        log = server.log.read_text()
    [warning] = [line for line in log.splitlines() if "ignoring these MinIO variables" in line]
    assert re.findall(r"MINIO_\w+", warning) == ["MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN", "MINIO_UPDATE"]
    assert "a-token" not in log and MINIO["MINIO_ROOT_PASSWORD"] not in log
    assert not (tmp_path / "data/root-credentials").exists()


def test_cairns_own_root_keys_win_over_minios(tmp_path):
    with started(tmp_path, "server", "data", *FREE_PORT, **MINIO | CAIRN) as server:
        assert server.ready["access_key"] == "cairn-root"
        with error("InvalidAccessKeyId", 403):
            server.client(aws_access_key_id=MINIO["MINIO_ROOT_USER"]).list_buckets()
        assert re.search("ignoring these MinIO.*MINIO_ROOT_PASSWORD MINIO_ROOT_USER", server.log.read_text())


def test_an_applications_minio_keys_do_not_become_roots(tmp_path):
    keys = {"MINIO_ACCESS_KEY": "application", "MINIO_SECRET_KEY": "application-secret"}
    with started(tmp_path, "server", "data", *FREE_PORT, **keys) as server:
        assert server.ready["access_key"] != "application"
        assert re.search("ignoring these MinIO.*MINIO_ACCESS_KEY MINIO_SECRET_KEY", server.log.read_text())


def test_fallback_variables_yield_to_every_other_source(tmp_path):
    (tmp_path / "cairn.toml").write_text("listen = ':3'")
    image, minio = {"CAIRN_DEFAULT_LISTEN": ":1"}, {"CAIRN_DEFAULT_LISTEN": ":1", "MINIO_ADDRESS": ":2"}
    assert settings(**image)["listen"] == (":1", "CAIRN_DEFAULT_LISTEN")
    assert settings(**minio)["listen"] == (":2", "MINIO_ADDRESS")
    assert settings("--config", tmp_path / "cairn.toml", **minio)["listen"] == (":3", "file")
    assert settings("--address", ":4", CAIRN_LISTEN=":5", **minio)["listen"] == (":4", "flag")
    assert settings("--address", ":4", MINIO_ADDRESS="invalid, but unused")["listen"] == (":4", "flag")


def test_minio_browser_off_wins_over_a_console_address(tmp_path):
    port = free_port()
    flags = ["--console-address", f"localhost:{port}", *FREE_PORT]
    with started(tmp_path, "server", "data", *flags, MINIO_BROWSER="off") as server:
        assert server.ready["console"] is None
        with pytest.raises(requests.ConnectionError):
            requests.get(f"http://127.0.0.1:{port}/", timeout=10)


@pytest.mark.parametrize(
    ("arguments", "variables", "expected"),
    [
        (["data"], {"MINIO_ROOT_USER": "admin"}, "MINIO_ROOT_PASSWORD"),
        (["data"], MINIO | {"MINIO_ROOT_PASSWORD": "short"}, "MINIO_ROOT_PASSWORD must have 8"),
        (["data"], MINIO | {"MINIO_ROOT_PASSWORD_FILE": "missing"}, "MINIO_ROOT_PASSWORD_FILE"),
        (["data"], {"MINIO_CONSOLE_ADDRESS": "9001"}, "MINIO_CONSOLE_ADDRESS"),
        (["data"], {"MINIO_BROWSER": "perhaps"}, "MINIO_BROWSER"),
        (["data"], {"MINIO_SERVER_URL": "s3.example.org"}, "MINIO_SERVER_URL"),
        (["data"], {"MINIO_DEFAULT_BUCKETS": "site:public"}, "MINIO_DEFAULT_BUCKETS"),
        (["data", "--console-address", ":99999"], {}, "--console-address"),
        (["data", "--console-address", ":1", "--console", ":2"], {}, "console_address"),
        (["data", "--ready-file", "missing/ready.json"], {}, "ready_file"),
        (["data", "--ready-file", "."], {}, "ready_file"),
        (["data", "--ephemeral"], {}, "--ephemeral"),
        (["--ephemeral", "--join", "127.0.0.1:1"], {}, "--ephemeral"),
        (["first", "data{1..4}"], {}, "three dots"),
        (["http://minio{1...4}/data{1...2}"], {}, "--bootstrap-expect"),
    ],
)
def test_a_bad_value_is_named_and_changes_nothing(tmp_path, arguments, variables, expected):
    assert expected in refused(tmp_path, "server", *arguments, *FREE_PORT, **variables)


def test_a_range_names_several_disks_unless_a_directory_has_that_name(tmp_path):
    (tmp_path / "old{1...2}").mkdir()
    with started(tmp_path, "server", "data{1...3}", "old{1...2}", *FREE_PORT):
        pass
    disks = sorted(path.parent.name for path in tmp_path.glob("*/root-credentials"))
    assert disks == ["data1", "data2", "data3", "old{1...2}"]


def test_ephemeral_servers_run_side_by_side_and_leave_nothing(tmp_path):
    temporary, first, second = (tmp_path / name for name in ["tmp", "first", "second"])
    for directory in (temporary, first, second):
        directory.mkdir()
    (first / "ready.json").write_text("left by a killed process")
    arguments = ["server", "--ephemeral", *FREE_PORT]
    with started(first, *arguments, TMPDIR=temporary) as one, started(second, *arguments, TMPDIR=temporary) as two:
        assert (first / "ready.json").stat().st_mode & 0o777 == 0o600
        assert one.ready["pid"] == one.child.pid and one.ready["secret_key"] != two.ready["secret_key"]
        assert requests.get(f"{two.ready['endpoint']}/_cairn/health/ready", timeout=10).status_code == 200
        one.client().create_bucket(Bucket="only-here")
        one.client().put_object(Bucket="only-here", Key="a", Body=bytes(1 << 20))
        assert two.client().list_buckets()["Buckets"] == []
        assert len(list(temporary.iterdir())) == 2
    assert list(temporary.iterdir()) == []


def test_a_gateway_writes_a_ready_file(cluster, tmp_path):
    arguments = ["gateway", "--join", f"localhost:{cluster.rpc}", *FREE_PORT]
    with started(tmp_path, *arguments, **cluster.environment) as gateway:
        assert "Buckets" in gateway.client().list_buckets()


def paste(server, directory, **variables):
    """Runs the banner's commands in a new, empty directory."""
    lines = [line for line in server.log.read_text().split("Paste into a shell:")[1].splitlines() if line[:2] == "  "]
    directory.mkdir()
    script = "\n".join([f"cd '{directory}'", *lines])
    shown = run("sh", "-ec", script, env=environment(variables | {"HOME": directory})).stdout
    assert shown.count("hello.txt") == 2, shown
    s3 = server.client(verify=server.ready["certificate"])
    assert s3.get_object(Bucket="my-bucket", Key="curl.txt")["Body"].read() == b"hello, curl"


@pytest.mark.needs("rclone", "curl")
@pytest.mark.parametrize(
    "keys", ["generated", *(pytest.param(keys, marks=pytest.mark.full) for keys in ["saved", "variables", "files"])]
)
def test_the_banners_commands_work_in_an_empty_directory(tmp_path, keys):
    arguments, variables = ["server", "it's data", *FREE_PORT], {}
    if keys == "saved":
        arguments.append("--tls-self-signed")
        with started(tmp_path, *arguments):
            pass
    elif keys == "variables":
        variables = MINIO
    elif keys == "files":
        for name, value in MINIO.items():
            (tmp_path / name).write_text(f"{value}\n")
            variables[f"{name}_FILE"] = name
    with started(tmp_path, *arguments, **variables) as server:
        assert (server.ready["secret_key"] in server.log.read_text()) == (keys == "generated")
        assert (server.ready["secret_key"] == MINIO["MINIO_ROOT_PASSWORD"]) == bool(variables)
        paste(server, tmp_path / "empty", **(MINIO if keys == "variables" else {}))


@pytest.mark.parametrize("installed", [True, False])
def test_the_banner_gives_the_path_of_a_binary_that_is_not_installed(tmp_path, installed):
    binary = pathlib.Path(BINARY).resolve()
    with started(tmp_path, "server", "data", *FREE_PORT, PATH=binary.parent if installed else tmp_path) as server:
        assert f"""\n  {"cairn" if installed else f"'{binary}'"} ls s3://""" in server.log.read_text()


@pytest.fixture
def empty_file_system(tmp_path):
    """A mount point with ample free space. A nearly full file system would add a warning of its own."""
    if run("mount", "-t", "tmpfs", "-o", "size=4g", "tmpfs", tmp_path, ok=None).returncode != 0:
        pytest.skip("mounting a file system needs root")
    yield tmp_path
    run("umount", "--lazy", tmp_path)


def test_a_first_start_logs_only_that_its_disks_share_a_file_system(empty_file_system):
    with started(empty_file_system, "server", "disk1", "disk2", "disk3", *FREE_PORT) as server:
        server.client().create_bucket(Bucket="first")
        output = server.log.read_text()
    logged = [line for line in output.splitlines() if re.search(" (INFO|WARN|ERROR) ", line)]
    assert "Cairn is ready." in output and all("share one file system" in line for line in logged), output


def test_version_agrees_with_the_flag():
    version = run(BINARY, "version").stdout
    assert version.startswith(run(BINARY, "--version").stdout.strip() + " (cluster level ")
    assert ("quick build" in version) == is_quick_build(BINARY)
