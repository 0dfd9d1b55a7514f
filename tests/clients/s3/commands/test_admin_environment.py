"""The endpoint and keys that the admin commands take from AWS's and MinIO's variables."""

import json
import os

import pytest

from conftest import BINARY
from harness.tools import run


def cairn(variables, *arguments, ok=True, prefix=()):
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "CAIRN_", "MINIO_"))}
    return run(*prefix, BINARY, *arguments, env=inherited | variables, ok=ok)


def reaches_cluster(variables, *flags):
    return "health" in json.loads(cairn(variables, "status", "--json", *flags).stdout)


@pytest.fixture
def aws(cluster):
    return {"AWS_ACCESS_KEY_ID": cluster.root.access_key, "AWS_SECRET_ACCESS_KEY": cluster.root.secret_key}


@pytest.fixture
def minio(cluster):
    return {"MINIO_ROOT_USER": cluster.root.access_key, "MINIO_ROOT_PASSWORD": cluster.root.secret_key}


def test_aws_keys_go_to_the_aws_endpoint_unless_another_is_given(cluster, aws):
    url = cluster.server.url
    assert reaches_cluster(aws | {"AWS_ENDPOINT_URL": url})
    assert reaches_cluster(aws | {"AWS_ENDPOINT_URL_S3": "", "AWS_ENDPOINT_URL": url})
    unusable = aws | {"AWS_ENDPOINT_URL": "no-url"}
    assert reaches_cluster(unusable | {"AWS_ENDPOINT_URL_S3": url})
    assert reaches_cluster(unusable | {"CAIRN_ENDPOINT": url})
    assert reaches_cluster(unusable, "--endpoint", url)
    assert "no-url" not in cairn(unusable, "status", "--help").stdout


def test_an_import_ignores_the_endpoints_of_aws_and_minio(cluster, aws):
    others = {"AWS_ENDPOINT_URL": "no-url", "MINIO_ADDRESS": "no url:1"}
    assert "no-url is not a URL" in cairn(aws | others, "bench", "put", ok=False).stderr
    source = {"CAIRN_SOURCE_ACCESS_KEY": cluster.root.access_key, "CAIRN_SOURCE_SECRET_KEY": cluster.root.secret_key}
    # The source lacks the bucket, so the import ends between parsing the target's URL and connecting to it.
    for kind in [(), ("s3",), ("minio",)]:
        done = cairn(aws | others | source, "import", *kind, cluster.server.url, "no-such-bucket", ok=False)
        assert "has no bucket no-such-bucket" in done.stderr


def test_cairns_root_keys_ignore_the_endpoints_of_aws_and_minio(cluster, aws):
    # In an empty network namespace, the default endpoint cannot be another program's.
    isolated = ("unshare", "--net")
    if run(*isolated, "true", ok=None).returncode != 0:
        pytest.skip("network namespaces need root")
    variables = cluster.environment | aws | {"AWS_ENDPOINT_URL": "no-url", "MINIO_ADDRESS": "no url:1"}
    assert "cannot reach http://127.0.0.1:9000" in cairn(variables, "status", ok=False, prefix=isolated).stderr


def test_minio_root_keys_come_last(cluster, aws, minio, tmp_path):
    address = {"MINIO_ADDRESS": f":{cluster.server.port}"}
    assert reaches_cluster(minio | address | {"AWS_ENDPOINT_URL": "no-url"})
    assert reaches_cluster(minio | {"CAIRN_LISTEN": f"0.0.0.0:{cluster.server.port}", "MINIO_ADDRESS": "no url:1"})
    (tmp_path / "password").write_text(cluster.root.secret_key + "\n")
    assert reaches_cluster(
        minio | address | {"MINIO_ROOT_PASSWORD": "", "MINIO_ROOT_PASSWORD_FILE": str(tmp_path / "password")}
    )
    wrong = minio | {"MINIO_ROOT_PASSWORD": "not the password", "CAIRN_ENDPOINT": cluster.server.url}
    assert "SignatureDoesNotMatch" in cairn(wrong, "status", ok=False).stderr
    assert reaches_cluster(wrong | aws) and reaches_cluster(wrong | cluster.environment)
    assert "MINIO_ROOT_PASSWORD" in cairn(wrong | {"MINIO_ROOT_PASSWORD": ""}, "status", ok=False).stderr


def test_an_import_does_not_use_minio_root_keys_for_its_target(cluster, minio):
    source = {"CAIRN_SOURCE_ACCESS_KEY": cluster.root.access_key, "CAIRN_SOURCE_SECRET_KEY": cluster.root.secret_key}
    done = cairn(
        minio | source, "import", cluster.server.url, "no-such-bucket", "--endpoint", cluster.server.url, ok=False
    )
    assert "CAIRN_ROOT_SECRET_KEY are not set" in done.stderr
