"""The commands of docs/guide/encryption.md and docs/guide/upgrade.md, pasted into a shell."""

# ruff: noqa: F811

import functools
import re

import pytest

from conftest import Process, free_port
from harness.pages import DOCS, follow
from s3.encryption.test_secrets import store  # noqa: F401


def root_keys(store):
    return {"AWS_ACCESS_KEY_ID": store.root.access_key, "AWS_SECRET_ACCESS_KEY": store.root.secret_key}


@pytest.mark.full
@pytest.mark.needs("aws", "openssl")
def test_the_encryption_guide_works_and_its_object_outlives_the_first_master_key(store, monkeypatch):
    home = store.directory
    monkeypatch.chdir(home)
    page = (DOCS / "guide/encryption.md").read_text()
    preparation, arguments, rest = re.split(r"^    cairn server (.*)$", page, maxsplit=1, flags=re.M)
    usage, rotation = rest.split("\n## The master key\n")
    ca, master_key = home / "data/tls-certificate.pem", home / "master-key"

    def restart(*flags):
        store.stop()
        kind = functools.partial(Process, ca=ca)
        return store.run("server", kind, *arguments.split(), "--rpc", f"127.0.0.1:{free_port()}", *flags).url

    follow(preparation, home, {})
    follow(usage.replace("https://127.0.0.1:9000", restart()), home, root_keys(store))

    new_key = "5a" * 32
    master_key.write_text(f"{new_key}\n{master_key.read_text()}")
    variables = root_keys(store) | {"AWS_CA_BUNDLE": str(ca), "CAIRN_CA": str(ca)}
    follow(rotation, home, variables | {"AWS_ENDPOINT_URL": restart()})

    # This start also loads the certificates and the KMS keys that the page has created.
    master_key.write_text(new_key)
    flags = " ".join(re.findall(r"`(--(?:rpc-ca|kms-key-file) [^`]+)`", page)).split()
    assert {"--rpc-ca", "--kms-key-file"} <= set(flags)
    download = "```sh\naws s3 cp s3://photos/cat.txt -\n```\n```text\nmeow\n```\n"
    follow(download, home, variables | {"AWS_ENDPOINT_URL": restart(*flags)})


@pytest.mark.full
def test_finishing_an_upgrade_prints_what_the_guide_shows(store):
    page = (DOCS / "guide/upgrade.md").read_text()
    follow(page, store.directory, root_keys(store) | {"AWS_ENDPOINT_URL": store.start().url})
