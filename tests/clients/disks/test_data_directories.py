"""Which data directories a server accepts as empty, and how it refuses MinIO's."""

import os
import subprocess

import pytest

from conftest import BINARY, Keys, Process, Service
from harness.ports import free_port
from harness.server_process import servers

ROOT = Keys("ROOTROOTROOTROOTROOT", "root-secret-of-the-directory-tests")
ENVIRONMENT = {
    "CAIRN_ROOT_ACCESS_KEY": ROOT.access_key,
    "CAIRN_ROOT_SECRET_KEY": ROOT.secret_key,
    "CAIRN_CLUSTER_SECRET": "0123456789abcdef" * 4,
    "CAIRN_RESERVE": "64MiB",
}


def command(directories, port):
    return ["server", *map(str, directories), "--listen", f"127.0.0.1:{port}", "--rpc", "127.0.0.1:0"]


@pytest.fixture
def start(tmp_path):
    started = []

    def start(*directories):
        port = free_port()
        started.append(Process(command(directories, port), ENVIRONMENT, port, tmp_path / "server.log"))
        return started[-1], Service(started[-1].url, port, ROOT, None).client()

    yield start
    for server in started:
        server.kill()


def refusal(directories, *flags):
    arguments = [BINARY, *command(directories, free_port()), *flags]
    result = subprocess.run(arguments, env=os.environ | ENVIRONMENT, capture_output=True, text=True, timeout=30)
    assert result.returncode == 1, result.stderr
    return result.stderr


def snapshot(directory):
    paths = [directory, *directory.rglob("*")]
    return {path: (path.stat().st_mtime_ns, path.is_file() and path.read_bytes()) for path in paths}


def add_minio_data(directory):
    (directory / ".minio.sys").mkdir(parents=True)
    (directory / ".minio.sys" / "format.json").write_text('{"version":"1","format":"xl-single"}')
    (directory / "photos" / "cat.jpg").mkdir(parents=True)
    (directory / "photos" / "cat.jpg" / "xl.meta").write_bytes(b"XL2 ")


def test_a_directory_with_only_placeholders_is_empty_and_keeps_them(tmp_path, start):
    data = tmp_path / "data"
    (data / "lost+found").mkdir(parents=True)
    names = [".gitkeep", ".keep", ".gitignore", ".DS_Store", "Thumbs.db", "desktop.ini", "Desktop.ini"]
    for name in names:
        (data / name).write_text(name)
    _, s3 = start(data)
    s3.create_bucket(Bucket="first")
    assert [(data / name).read_text() for name in names] == names


def test_a_placeholder_does_not_excuse_other_files(tmp_path):
    for name in [".gitkeep", ".env"]:
        (tmp_path / name).touch()
    before = snapshot(tmp_path)
    assert "is not empty and is not a Cairn data directory" in refusal([tmp_path])
    assert snapshot(tmp_path) == before


@pytest.mark.parametrize("names", [["minio"], ["empty", "missing", "minio"]], ids=["alone", "last-of-three"])
@pytest.mark.parametrize("joins", [False, True], ids=["forming", "joining"])
def test_minio_data_is_refused_with_the_import_steps_and_nothing_changes(tmp_path, names, joins):
    add_minio_data(tmp_path / "minio")
    (tmp_path / "empty").mkdir()
    before = snapshot(tmp_path)
    flags = ["--join", f"127.0.0.1:{free_port()}", "--bootstrap-expect", "3"] if joins else []
    error = refusal([tmp_path / name for name in names], "--tls-self-signed", *flags)
    assert f"{tmp_path / 'minio'}: this directory holds MinIO's data" in error
    assert "cairn import minio http://" in error
    assert "CAIRN_SOURCE_ACCESS_KEY" in error
    assert snapshot(tmp_path) == before


def test_a_cairn_disk_is_untouched_beside_minio_data_and_opens_with_minio_files_in_it(tmp_path, start):
    disks = tmp_path / "disks"
    server, s3 = start(disks / "cairn")
    s3.create_bucket(Bucket="kept")
    s3.put_object(Bucket="kept", Key="key", Body=b"value")
    assert server.stop() == 0

    add_minio_data(disks / "minio")
    before = snapshot(disks)
    assert "holds MinIO's data" in refusal([disks / "cairn", disks / "minio"])
    assert snapshot(disks) == before

    add_minio_data(disks / "cairn")
    _, s3 = start(disks / "cairn")
    assert s3.get_object(Bucket="kept", Key="key")["Body"].read() == b"value"


def test_a_directory_whose_parent_cannot_be_listed_is_accepted(tmp_path):
    with servers(tmp_path, 1) as [server]:
        # Root may read any directory, but not from a namespace in which it is an ordinary user.
        server.wrapper = ["unshare", "--map-user=65534", "--map-group=65534"] if os.geteuid() == 0 else []
        server.disks[0].mkdir()
        # Gives the owner what mode 711 gives to others.
        server.disks[0].parent.chmod(0o311)
        try:
            server.start()
            server.wait_until_ready()
        finally:
            server.disks[0].parent.chmod(0o700)
