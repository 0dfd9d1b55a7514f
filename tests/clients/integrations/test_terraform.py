"""Terraform's AWS provider against IAM, by OpenTofu. `scripts/install/install-full-test-dependencies` fetches both from conda-forge;
`CAIRN_TERRAFORM` names another conda prefix that has them."""

import json
import os
import pathlib
import shutil
import sys

import pytest

from conftest import Keys, Service
from harness.expect import error
from s3.access.test_iam import client_of
from harness.tools import run

PREFIX = os.environ.get("CAIRN_TERRAFORM", f"{sys.prefix}-tofu")

pytestmark = [pytest.mark.full, pytest.mark.skipif(not os.path.exists(f"{PREFIX}/bin/tofu"), reason="OpenTofu is not installed")]


def test_identities_are_applied_changed_and_destroyed(cluster, tmp_path):
    root = Service(cluster.gateway.url, cluster.gateway.port, cluster.root, cluster)
    shutil.copy(pathlib.Path(__file__).with_name("identities.tf"), tmp_path)

    def tofu(*arguments, stage="first"):
        environment = root.environment() | {"TF_VAR_stage": stage}
        return run(f"{PREFIX}/bin/tofu", f"-chdir={tmp_path}", *arguments, "-no-color", env=environment).stdout

    root.client().create_bucket(Bucket="terraformed")
    tofu("init", f"-plugin-dir={PREFIX}/plugins")
    for stage, other in (("first", "second"), ("second", "first")):
        tofu("apply", "-auto-approve", stage=stage)
        # Ends with 2 where there is anything to do.
        tofu("plan", "-detailed-exitcode", stage=stage)
        theirs = root.client(Keys(*json.loads(tofu("output", "-json"))["key"]["value"]))
        theirs.put_object(Bucket="terraformed", Key=stage, Body=b"a")
        with error("AccessDenied", 403):
            theirs.put_object(Bucket="terraformed", Key=other, Body=b"a")
    tofu("destroy", "-auto-approve", stage="second")
    iam = client_of(root, "iam", cluster.root)
    for kind in ("Users", "Groups", "Roles", "Policies"):
        assert getattr(iam, f"list_{kind.lower()}")(PathPrefix="/terraform/")[kind] == []
