"""Lifecycles of buckets, with days of two seconds."""

import time
import uuid

import pytest
from conftest import Keys, Process, Service, free_port
from harness.expect import error

DAY = 2


@pytest.fixture(scope="module")
def quick(tmp_path_factory):
    """The client of a server whose days are short."""
    directory = tmp_path_factory.mktemp("lifecycle")
    root = Keys("ROOTROOTROOTROOTROOT", uuid.uuid4().hex)
    environment = {
        "CAIRN_ROOT_ACCESS_KEY": root.access_key,
        "CAIRN_ROOT_SECRET_KEY": root.secret_key,
        "CAIRN_RESERVE": "64MiB",
        "CAIRN_STORAGE_CLASS": "STANDARD_IA,GLACIER_IR",
        "CAIRN_LIFECYCLE_DAY": f"{DAY}s",
    }
    port, rpc = free_port(), free_port()
    arguments = ["server", directory / "disk", "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{rpc}"]
    process = Process(arguments, environment, port, directory / "server.log")
    yield Service(process.url, port, root, None).client()
    process.stop()


@pytest.fixture
def short(quick):
    name = f"test-{uuid.uuid4().hex[:16]}"
    quick.create_bucket(Bucket=name)
    return name


def rule(prefix="", **actions):
    return {"ID": "rule", "Status": "Enabled", "Filter": {"Prefix": prefix}, **actions}


def put_rules(s3, bucket, *rules):
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": list(rules)})


def until(holds, seconds=60):
    deadline = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.2)


def keys(s3, bucket):
    return [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def versions(s3, bucket):
    answer = s3.list_object_versions(Bucket=bucket)
    return len(answer.get("Versions", [])), len(answer.get("DeleteMarkers", []))


def test_a_configuration_comes_back_as_it_was_set(s3, bucket):
    with error("NoSuchLifecycleConfiguration", 404):
        s3.get_bucket_lifecycle_configuration(Bucket=bucket)
    rules = [
        rule("logs/", Expiration={"Days": 30}) | {"ID": "logs"},
        rule(NoncurrentVersionExpiration={"NoncurrentDays": 7, "NewerNoncurrentVersions": 2}),
    ]
    put_rules(s3, bucket, *rules)
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == rules
    s3.put_object(Bucket=bucket, Key="logs/a", Body=b"x")
    assert 'rule-id="logs"' in s3.head_object(Bucket=bucket, Key="logs/a")["Expiration"]
    assert "Expiration" not in s3.put_object(Bucket=bucket, Key="other", Body=b"x")
    s3.delete_bucket_lifecycle(Bucket=bucket)
    with error("NoSuchLifecycleConfiguration", 404):
        s3.get_bucket_lifecycle_configuration(Bucket=bucket)


def test_objects_end_after_their_days_and_others_stay(quick, short):
    for key in ("old/a", "old/b", "new"):
        quick.put_object(Bucket=short, Key=key, Body=b"x")
    put_rules(quick, short, rule("old/", Expiration={"Days": 1}))
    until(lambda: keys(quick, short) == ["new"])
    time.sleep(2 * DAY)
    assert keys(quick, short) == ["new"]


@pytest.mark.full
def test_older_versions_end_but_for_the_newest_and_markers_go_with_what_they_hid(quick, short):
    quick.put_bucket_versioning(Bucket=short, VersioningConfiguration={"Status": "Enabled"})
    for number in range(4):
        quick.put_object(Bucket=short, Key="k", Body=str(number).encode())
    put_rules(quick, short, rule(NoncurrentVersionExpiration={"NoncurrentDays": 1, "NewerNoncurrentVersions": 1}))
    until(lambda: versions(quick, short) == (2, 0))
    assert quick.get_object(Bucket=short, Key="k")["Body"].read() == b"3"
    put_rules(quick, short, rule(Expiration={"Days": 1}, NoncurrentVersionExpiration={"NoncurrentDays": 1}))
    until(lambda: versions(quick, short) == (0, 0))
    quick.delete_bucket(Bucket=short)


def test_uploads_that_were_left_open_are_given_up(quick, short):
    quick.create_multipart_upload(Bucket=short, Key="k")
    put_rules(quick, short, rule(AbortIncompleteMultipartUpload={"DaysAfterInitiation": 1}))
    until(lambda: "Uploads" not in quick.list_multipart_uploads(Bucket=short))


def test_what_is_locked_does_not_end(quick):
    name = f"test-{uuid.uuid4().hex[:16]}"
    quick.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
    quick.put_object(Bucket=name, Key="k", Body=b"1", ObjectLockLegalHoldStatus="ON")
    quick.put_object(Bucket=name, Key="k", Body=b"2")
    quick.put_object(Bucket=name, Key="k", Body=b"3")
    put_rules(quick, name, rule(NoncurrentVersionExpiration={"NoncurrentDays": 1}))
    until(lambda: versions(quick, name) == (2, 0))
    time.sleep(2 * DAY)
    assert versions(quick, name) == (2, 0)


def test_rules_that_are_not_built_say_so(s3, bucket):
    with error("NotImplemented", 501):
        put_rules(s3, bucket, rule(Transitions=[{"Days": 1, "StorageClass": "GLACIER"}]))


def test_only_classes_that_are_set_up_are_taken(quick, short):
    quick.put_object(Bucket=short, Key="k", Body=b"x", StorageClass="STANDARD_IA")
    assert quick.head_object(Bucket=short, Key="k")["StorageClass"] == "STANDARD_IA"
    other = {"Bucket": short, "Key": "other", "StorageClass": "ONEZONE_IA"}
    for ask in [
        lambda: quick.put_object(**other),
        lambda: quick.copy_object(**other, CopySource=f"{short}/k"),
        lambda: quick.create_multipart_upload(**other),
        lambda: put_rules(quick, short, rule(Transitions=[{"Days": 1, "StorageClass": "ONEZONE_IA"}])),
    ]:
        with error("NotImplemented", 501):
            ask()
    with error("InvalidRequest", 400):
        put_rules(quick, short, rule(Transitions=[{"Days": days, "StorageClass": "STANDARD_IA"} for days in (1, 2)]))


def test_transitions_go_towards_colder_classes_only(quick, short):
    quick.put_bucket_versioning(Bucket=short, VersioningConfiguration={"Status": "Enabled"})
    large = b"x" * (128 << 10)
    put = lambda key, **more: quick.put_object(Bucket=short, Key=key, **{"Body": large, "Tagging": "a=1"} | more)
    put("cold", StorageClass="GLACIER_IR"), put("small", Body=large[1:]), put("untagged", Tagging="")
    put("versions"), put("versions"), put("versions")
    moves = rule(
        Filter={"Tag": {"Key": "a", "Value": "1"}},
        Transitions=[{"Days": 0, "StorageClass": "STANDARD_IA"}, {"Days": 9_999, "StorageClass": "GLACIER_IR"}],
        NoncurrentVersionTransitions=[{"NoncurrentDays": 1, "NewerNoncurrentVersions": 1, "StorageClass": "GLACIER_IR"}],
    )
    put_rules(quick, short, moves)
    kept = quick.get_bucket_lifecycle_configuration(Bucket=short)
    assert (kept["Rules"], kept["TransitionDefaultMinimumObjectSize"]) == ([moves], "all_storage_classes_128K")
    wanted = ["GLACIER_IR", "STANDARD", "STANDARD", "STANDARD_IA", "STANDARD", "GLACIER_IR"]
    until(lambda: [each["StorageClass"] for each in quick.list_object_versions(Bucket=short)["Versions"]] == wanted)
    assert quick.get_object(Bucket=short, Key="versions")["Body"].read() == large


def test_uploads_and_copies_are_told_when_they_end(s3, bucket):
    put_rules(s3, bucket, rule(Expiration={"Days": 9}, AbortIncompleteMultipartUpload={"DaysAfterInitiation": 2}))
    begun = s3.create_multipart_upload(Bucket=bucket, Key="k")
    upload = {"Bucket": bucket, "Key": "k", "UploadId": begun["UploadId"]}
    for told in begun, s3.list_parts(**upload):
        assert told["AbortRuleId"] == "rule" and 1.9 < (told["AbortDate"].timestamp() - time.time()) / 86_400 < 3.1
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]
    assert 'rule-id="rule"' in s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})["Expiration"]
    assert 'rule-id="rule"' in s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")["Expiration"]


@pytest.mark.full
def test_a_walk_goes_on_where_it_was_after_a_crash_and_a_change_of_other_settings(tmp_path):
    root, port = Keys("ROOTROOTROOTROOTROOT", uuid.uuid4().hex), free_port()
    environment = {"CAIRN_ROOT_ACCESS_KEY": root.access_key, "CAIRN_ROOT_SECRET_KEY": root.secret_key}
    arguments = ["server", tmp_path / "disk", "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}"]
    # No day ends during the test.
    start = lambda day="100000d": Process([*arguments, "--reserve=64MiB", f"--lifecycle-day={day}"], environment, port, tmp_path / "log")
    process = start()
    try:
        s3 = Service(process.url, port, root, None).client()
        keys = lambda: [each["Key"] for each in s3.list_objects_v2(Bucket="walked").get("Contents", [])]
        s3.create_bucket(Bucket="walked")
        for number in range(520):
            s3.put_object(Bucket="walked", Key=f"m{number}")
        put_rules(s3, "walked", rule(Expiration={"Date": "2020-01-01"}))
        until(lambda: not keys())
        s3.put_object(Bucket="walked", Key="a, passed already"), s3.put_object(Bucket="walked", Key="z")
        s3.put_bucket_tagging(Bucket="walked", Tagging={"TagSet": [{"Key": "a", "Value": "1"}]})
        process.child.kill(), process.child.wait()
        process = start()
        until(lambda: "z" not in keys())
        assert keys() == ["a, passed already"]
        # On another day it starts from there, too, and comes round to what it had passed.
        s3.put_object(Bucket="walked", Key="z")
        process.child.kill(), process.child.wait()
        (tmp_path / "log").write_text("")
        process = start("10000d")
        until(lambda: not keys())
        until(lambda: "lifecycle scan from the last saved position" in (tmp_path / "log").read_text())
    finally:
        process.stop()


def by_tags(*keys):
    tags = [{"Key": key, "Value": "1"} for key in keys]
    return {"And": {"Prefix": "", "Tags": tags}} if len(tags) > 1 else {"Tag": tags[0]}


@pytest.mark.full
def test_objects_end_by_their_tags(quick, short):
    quick.put_bucket_versioning(Bucket=short, VersioningConfiguration={"Status": "Enabled"})
    for key, tags in (("a", "a=1"), ("ab", "a=1&b=1&c=1"), ("other", "a=2&b=1"), ("none", "")):
        quick.put_object(Bucket=short, Key=key, Body=b"x", Tagging=tags)
    put_rules(quick, short, rule(Expiration={"Days": 1}) | {"Filter": by_tags("a", "b")})
    until(lambda: keys(quick, short) == ["a", "none", "other"])
    filtered = rule(Expiration={"Days": 1}) | {"Filter": by_tags("a")}
    late = rule(Expiration={"Days": 9_999}) | {"ID": "late", "Filter": by_tags("late")}
    put_rules(quick, short, filtered, late)
    assert quick.get_bucket_lifecycle_configuration(Bucket=short)["Rules"] == [filtered, late]
    until(lambda: keys(quick, short) == ["none", "other"])
    time.sleep(2 * DAY)
    assert keys(quick, short) == ["none", "other"]
    assert "Expiration" not in quick.head_object(Bucket=short, Key="other")
    # With a tag by which it is due, it could be gone before the HEAD.
    quick.put_object_tagging(Bucket=short, Key="other", Tagging={"TagSet": [{"Key": "late", "Value": "1"}]})
    assert "Expiration" in quick.head_object(Bucket=short, Key="other")
    quick.put_object_tagging(Bucket=short, Key="other", Tagging={"TagSet": [{"Key": "a", "Value": "1"}]})
    until(lambda: keys(quick, short) == ["none"])


def test_what_has_no_tags_does_not_end_by_them(s3, bucket):
    for action in (
        {"Expiration": {"ExpiredObjectDeleteMarker": True}},
        {"AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}},
    ):
        with error("InvalidRequest", 400):
            put_rules(s3, bucket, rule(**action) | {"Filter": by_tags("a")})
