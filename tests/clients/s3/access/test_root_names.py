"""Root's access key may contain punctuation, as it may in MinIO."""

import os
import string

import boto3
import botocore.config
import pytest
import requests

from conftest import BINARY, REGION, Keys, Service
from harness.account import Console
from harness.server_process import ROOT, VARIABLES, servers
from harness.tools import run, wait_for_log

NAME = "root" + string.punctuation.replace(",", "")


def test_every_way_to_sign_in_works_with_punctuation_in_the_name(tmp_path):
    keys, variables = Keys(NAME, ROOT.secret_key), {"CAIRN_ROOT_ACCESS_KEY": NAME}
    with servers(tmp_path, 1) as [server]:
        server.start(**variables)
        server.wait_until_ready()
        s3 = Service(server.url, server.ports["listen"], keys, None).client()
        s3.create_bucket(Bucket="names")
        config = botocore.config.Config(signature_version="s3")
        credentials = {"aws_access_key_id": NAME, "aws_secret_access_key": keys.secret_key}
        version_2 = boto3.client("s3", REGION, endpoint_url=server.url, config=config, **credentials)
        for client in (s3, version_2):
            client.put_object(Bucket="names", Key="key", Body=b"content")
            link = client.generate_presigned_url("get_object", {"Bucket": "names", "Key": "key"})
            assert requests.get(link, timeout=30).content == b"content"
            form = client.generate_presigned_post("names", "posted")
            assert requests.post(form["url"], form["fields"], files={"file": b"content"}, timeout=30).status_code == 204
        assert "names" in Console(server, keys).get("").text
        for command in (["ls"], ["user", "add", "anna"], ["key", "list", "root"], ["export"]):
            run(BINARY, *command, "--endpoint", server.url, env=os.environ | VARIABLES | variables)

        lines = wait_for_log(server.log, "export AWS_ACCESS_KEY_ID=").splitlines()
        [export] = (line for line in lines if "export AWS_ACCESS_KEY_ID=" in line)
        assert run("sh", "-c", f'{export}; printf %s "$AWS_ACCESS_KEY_ID"', env=VARIABLES).stdout == NAME


@pytest.mark.parametrize(
    ("name", "advice"),
    [*((name, "choose another name") for name in ["a,b", "the admin", "jürgen"]), ('"root"', "remove the quotes")],
)
def test_an_unusable_name_is_refused_with_advice(tmp_path, name, advice):
    variables = {"MINIO_ROOT_USER": name, "MINIO_ROOT_PASSWORD": ROOT.secret_key}
    refusal = run(BINARY, "server", tmp_path / "disk", "--listen", "127.0.0.1:0", env=variables, ok=False).stderr
    assert "MINIO_ROOT_USER" in refusal and advice in refusal
