"""A primary and its standby, which are each other's targets, for the tests of `cairn replication`."""

import json
import os

import boto3
import botocore.config
import botocore.exceptions

from conftest import BINARY, REGION, Keys
from harness.sites import Site
from harness.tools import run

LINK = Keys("REPLICATOR", "the-secret-of-the-replicator")


class PairedSite(Site):
    other = None

    def command(self, *words, ok=True, **variables):
        """Runs `cairn` against this site, with the root keys of both."""
        keys = self.other.keys
        target = {"CAIRN_TARGET_ACCESS_KEY": keys.access_key, "CAIRN_TARGET_SECRET_KEY": keys.secret_key}
        environment = os.environ | self.environment | target | {"CAIRN_ENDPOINT": self.url} | variables
        return run(BINARY, *words, env=environment, ok=ok)

    def report(self, *words, **options):
        return json.loads(self.command(*words, "--json", **options).stdout)

    def new_keys(self, *words):
        created = self.report(*words)
        return Keys(created["access_key"], created["secret_key"], created.get("user_id"))

    def add_user(self, name):
        keys = self.new_keys("user", "add", name)
        self.command("policy", "attach", "readwrite", "--user", name)
        return keys

    def signed(self, keys):
        """A client that never retries, so that one call stores at most one version."""
        config = botocore.config.Config(s3={"addressing_style": "path"}, retries={"total_max_attempts": 1})
        secrets = {"aws_access_key_id": keys.access_key, "aws_secret_access_key": keys.secret_key}
        return boto3.client("s3", REGION, endpoint_url=self.url, config=config, **secrets)

    def accepts(self, keys):
        try:
            self.signed(keys).list_buckets()
        except botocore.exceptions.ClientError as refusal:
            assert refusal.response["ResponseMetadata"]["HTTPStatusCode"] == 403
            return False
        return True

    def iam(self):
        keys = {"aws_access_key_id": self.keys.access_key, "aws_secret_access_key": self.keys.secret_key}
        return boto3.client("iam", REGION, endpoint_url=self.url, **keys)


def running_pair(directory):
    """The body of a fixture. Only the primary has the replication user at first."""
    primary, standby = PairedSite(directory / "primary"), PairedSite(directory / "standby")
    primary.other, standby.other = standby, primary
    primary.add_target("standby", standby.url, LINK)
    standby.add_target("primary", primary.url, LINK)
    state = directory / "state.toml"
    state.write_text(f"[users.replicator]\n[keys.{LINK.access_key}]\nuser = 'replicator'\nsecret_env = 'SECRET'")
    try:
        primary.start("--audit-file", primary.directory / "audit")
        standby.start()
        primary.command("apply", state, SECRET=LINK.secret_key)
        yield primary, standby
    finally:
        primary.kill()
        standby.kill()
