"""The commands of docs/guide/access.md, pasted into a shell with only the variables that the page names."""

# ruff: noqa: F811

import json
import re

import pytest
import requests
from botocore.exceptions import ClientError

from conftest import Keys
from harness.pages import DOCS, follow
from s3.encryption.test_secrets import store  # noqa: F401

KEY = r"(?<=Access key  )\S+|(?<=Secret key  )\S+"


def variables(service, keys):
    return {
        "AWS_ENDPOINT_URL": service.url,
        "AWS_ACCESS_KEY_ID": keys.access_key,
        "AWS_SECRET_ACCESS_KEY": keys.secret_key,
    }


@pytest.mark.full
def test_the_guide_works_and_its_application_is_confined_to_one_bucket(store, tmp_path_factory, capsys):
    home = tmp_path_factory.mktemp("home")
    text = (DOCS / "guide/access.md").read_text()
    service = store.start("--audit-file", home / "audit.log")
    follow(text, home, variables(service, store.root), varying=KEY)
    printed = re.findall(KEY, capsys.readouterr().out)
    app, alice = Keys(*printed[:2]), Keys(*printed[2:4])

    service.client().create_bucket(Bucket="other")
    s3 = service.client(app)
    assert [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] == ["photos"]
    for key, anonymous_status in (("cat.jpg", 403), ("public/cat.jpg", 200)):
        s3.put_object(Bucket="photos", Key=key, Body=b"meow")
        assert s3.get_object(Bucket="photos", Key=key)["Body"].read() == b"meow"
        assert requests.get(f"{service.url}/photos/{key}", timeout=30).status_code == anonymous_status
    for call, bucket in ((s3.list_objects_v2, "other"), (s3.create_bucket, "own"), (s3.delete_bucket_policy, "photos")):
        with pytest.raises(ClientError, match="AccessDenied"):
            call(Bucket=bucket)

    (assume_role,) = re.findall(r"^    (aws sts assume-role .*)", text, re.MULTILINE)
    follow(f"```sh\n{assume_role}\n```", home, variables(service, alice) | {"AWS_DEFAULT_REGION": "us-east-1"})

    store.stop()
    (example,) = re.findall(r'\{"time".*?\}', text, re.DOTALL)
    shown = json.loads(example)
    del shown["time"]
    assert any(shown.items() <= json.loads(line).items() for line in (home / "audit.log").read_text().splitlines())
