"""The pages on compatibility are complete, and what they say of the operations that do nothing is true."""

import subprocess
import sys

import pytest

from harness.expect import error
from harness.pages import DOCS, TOP
from s3.protocol.test_hostile import send


def test_every_operation_of_botocore_has_a_line(s3):
    page = (DOCS / "reference/s3-compatibility.md").read_text()
    assert [name for name in s3.meta.service_model.operation_names if f"| {name} |" not in page] == []


def test_nobody_may_use_directory_buckets_and_object_lambda(service):
    s3 = service.client(inject_host_prefix=False)
    with error("AccessDenied", 403):
        s3.list_directory_buckets()
    with error("AccessDenied", 403):
        s3.write_get_object_response(RequestRoute="route", RequestToken="token")


def test_new_operations_are_not_taken_for_lists(service, bucket):
    for target in ("?default-storage-class=", "/k?part=&partNumber=1&uploadId=1"):
        assert send(service, "GET", f"/{bucket}{target}").status_code == 501


def test_event_holds_and_account_regional_names_are_not_implemented(s3, bucket):
    with error("NotImplemented", 501):
        s3.create_bucket(Bucket="a-000000000000-us-east-1-an", BucketNamespace="account-regional")
    with error("NotImplemented", 501):
        s3.put_object(Bucket=bucket, Key="a", ObjectLockEventHold="ON")
    for hold in ({"EventHold": "ON"}, {"EventHoldDuration": {"Days": 1}}):
        with error("NotImplemented", 501):
            s3.put_object_retention(Bucket=bucket, Key="a", Retention={"Mode": "GOVERNANCE", **hold})
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "DefaultEventHold": {"Days": 1}}}
    configuration = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    with error("NotImplemented", 501):
        s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=configuration)


def test_what_holds_for_every_bucket_can_be_set(s3, bucket):
    pay = lambda payer: s3.put_bucket_request_payment(Bucket=bucket, RequestPaymentConfiguration={"Payer": payer})
    speed = lambda status: s3.put_bucket_accelerate_configuration(Bucket=bucket, AccelerateConfiguration={"Status": status})
    for put, default, other in ((pay, "BucketOwner", "Requester"), (speed, "Suspended", "Enabled")):
        put(default)
        with error("NotImplemented", 501):
            put(other)
        with error("MalformedXML", 400):
            put("Neither")
    with error("NoSuchConfiguration", 404):
        s3.delete_bucket_intelligent_tiering_configuration(Bucket=bucket, Id="a")


@pytest.mark.parametrize(
    "outcomes, complaint",
    [
        ({"a": "<failure/>", "b": ""}, ""),
        ({"a": "<failure/>", "b": "<error/>"}, "no reason: b"),
        ({"a": "<failure/>", "b": "<skipped/>"}, "no reason: b"),
        ({"a": "", "b": ""}, "stale reason: a"),
        ({"b": ""}, "stale reason: a"),
    ],
)
def test_the_list_of_failing_cases_needs_a_reason_for_each_and_no_other(tmp_path, outcomes, complaint):
    cases = "".join(f'<testcase name="test_{name}">{outcome}</testcase>' for name, outcome in outcomes.items())
    (tmp_path / "report").write_text(f"<testsuite>{cases}</testsuite>")
    (tmp_path / "marked").write_text("<testsuite/>")
    (tmp_path / "reasons").write_text('[[reason]]\nwhy = "Because."\nsource = "A book"\ncases = "a"')
    (tmp_path / "page").write_text("before\n<!-- results -->\nold\n<!-- end of results -->\nafter")
    command = [sys.executable, TOP / "scripts/ceph-report", *"report --marked marked --reasons reasons --page page".split()]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert (done.returncode, done.stderr.strip()) == (bool(complaint), complaint)
    page = (tmp_path / "page").read_text()
    assert "old" in page if complaint else "old" not in page and "2 cases: 1 pass, 1 fail" in page
    assert page.startswith("before") and page.endswith("after")
