"""The replication configuration API, and the receipt of replicas. `test_replication.py` tests sending."""

import concurrent.futures
import datetime
import json
import uuid

import pytest
import requests

from conftest import BINARY, Keys, Process, Service
from harness.expect import error
from harness.ports import free_port
from harness.tools import eventually, run

ON, OFF = {"Status": "Enabled"}, {"Status": "Disabled"}
TAG = {"Key": "k", "Value": "v"}
# The target is the server itself, which has no such bucket, so every queued version stays queued.
TO = {"Bucket": "arn:aws:s3:::absent", "Account": "site"}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A server with short days, whose buckets named `from-*` may use the target `site`."""
    directory = tmp_path_factory.mktemp("bucket-replication")
    root, port = Keys("ROOTROOTROOTROOTROOT", uuid.uuid4().hex), free_port()
    environment = {
        "CAIRN_ROOT_ACCESS_KEY": root.access_key,
        "CAIRN_ROOT_SECRET_KEY": root.secret_key,
        "CAIRN_RESERVE": "64MiB",
        "CAIRN_LIFECYCLE_DAY": "1s",
        "CAIRN_REPLICATION_TARGET": f"site=http://127.0.0.1:{port}",
        "CAIRN_REPLICATION_ALLOW": "site=from-*",
        "CAIRN_REPLICATION_KEYS": f"site={root.access_key}:{root.secret_key}",
    }
    arguments = ["server", directory / "disk", "--listen", f"127.0.0.1:{port}", "--rpc", f"127.0.0.1:{free_port()}"]
    process = Process(arguments, environment, port, directory / "server.log")
    yield Service(process.url, port, root, None)
    process.stop()


@pytest.fixture
def owner(site):
    return site.client()


@pytest.fixture
def source(owner):
    name = f"from-{uuid.uuid4().hex[:16]}"
    owner.create_bucket(Bucket=name)
    owner.put_bucket_versioning(Bucket=name, VersioningConfiguration=ON)
    return name


@pytest.fixture
def versioned(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)
    return bucket


def add_user(service):
    """Returns a new user's client and ARN."""
    name = f"user-{uuid.uuid4().hex[:8]}"
    root = service.cluster.root if service.cluster else service.keys
    environment = service.environment() | {
        "CAIRN_ROOT_ACCESS_KEY": root.access_key,
        "CAIRN_ROOT_SECRET_KEY": root.secret_key,
        "AWS_ACCESS_KEY_ID": root.access_key,
        "AWS_SECRET_ACCESS_KEY": root.secret_key,
    }
    user = json.loads(run(BINARY, "user", "add", name, "--endpoint", service.url, "--json", env=environment).stdout)
    return service.client(Keys(user["access_key"], user["secret_key"])), f"arn:aws:iam::000000000000:user/{name}"


def rule(**changes):
    fields = {"ID": "r", "Priority": 1, "Filter": {}, "DeleteMarkerReplication": OFF, "Destination": TO, **ON} | changes
    return {name: value for name, value in fields.items() if value is not None}


def legacy(name, prefix):
    return rule(ID=name, Prefix=prefix, Priority=None, Filter=None, DeleteMarkerReplication=None)


def configure(s3, bucket, *rules):
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": "role", "Rules": list(rules)})


def set_policy(s3, bucket, arn, *statements):
    """Each statement is its effect, its actions, the end of its resource and optionally its condition."""
    listed = [
        {"Effect": effect, "Principal": {"AWS": arn}, "Action": actions, "Resource": f"arn:aws:s3:::{bucket}{end}"}
        | ({"Condition": condition[0]} if condition else {})
        for effect, actions, end, *condition in statements
    ]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": listed}))


def status(s3, bucket, key):
    return s3.head_object(Bucket=bucket, Key=key).get("ReplicationStatus")


def origin(number):
    return f"cluster/bucket/{number:016x}00000000"


def as_replica(client, of, modified=None):
    """Makes a client mark its writes as replicas, and returns it."""

    def mark(request, **_):
        request.headers["x-cairn-replica-of"] = of
        if modified is not None:
            request.headers["x-cairn-replica-modified"] = str(modified)

    for operation in ("PutObject", "CreateMultipartUpload", "DeleteObject", "CopyObject"):
        client.meta.events.register(f"before-sign.s3.{operation}", mark)
    return client


def history(s3, bucket):
    listing = s3.list_object_versions(Bucket=bucket)
    return sorted(entry["VersionId"] for entry in listing.get("Versions", []) + listing.get("DeleteMarkers", []))


def test_a_configuration_is_read_back_as_it_was_put_until_it_is_deleted(owner, source):
    filtered = [
        rule(ID="all", DeleteMarkerReplication=ON, ExistingObjectReplication=ON),
        rule(ID="prefix", Priority=2, Filter={"Prefix": "a/"}, Destination={"Bucket": "arn:aws:s3:::absent"}, **OFF),
        rule(ID="tag", Filter={"Tag": TAG}, Destination={"Bucket": "arn:cairn:replication::site:other"}),
        rule(
            ID="both",
            Priority=3,
            Filter={"And": {"Prefix": "b/", "Tags": [TAG, {"Key": "l", "Value": ""}]}},
            SourceSelectionCriteria={"SseKmsEncryptedObjects": ON, "ReplicaModifications": OFF},
            Destination=TO | {"StorageClass": "STANDARD_IA", "Metrics": OFF},
        ),
    ]
    for rules in (filtered, [legacy("one", "a/"), legacy("two", "b/")]):
        configure(owner, source, *rules)
        assert owner.get_bucket_replication(Bucket=source)["ReplicationConfiguration"] == {
            "Role": "role",
            "Rules": rules,
        }
    configure(owner, source, rule(ID=None))
    assert owner.get_bucket_replication(Bucket=source)["ReplicationConfiguration"]["Rules"][0]["ID"]
    for _ in range(2):
        assert owner.delete_bucket_replication(Bucket=source)["ResponseMetadata"]["HTTPStatusCode"] == 204
        with error("ReplicationConfigurationNotFoundError", 404):
            owner.get_bucket_replication(Bucket=source)


@pytest.mark.parametrize(
    "changes",
    [
        {"Destination": TO | {"Account": "123456789012"}},
        {"Destination": {"Bucket": "arn:cairn:replication::site:absent", "Account": "123456789012"}},
        {"Destination": TO | {"AccessControlTranslation": {"Owner": "Destination"}}},
        {"Destination": TO | {"Metrics": ON}},
        {"Destination": TO | {"Metrics": OFF | {"EventThreshold": {"Minutes": 15}}}},
        {"Destination": TO | {"ReplicationTime": OFF | {"Time": {"Minutes": 15}}}},
        {"SourceSelectionCriteria": {"SseKmsEncryptedObjects": OFF}},
    ],
)
def test_the_rules_of_terraform_modules_are_read_back_unchanged(owner, source, changes):
    configure(owner, source, rule(**changes))
    assert owner.get_bucket_replication(Bucket=source)["ReplicationConfiguration"]["Rules"] == [rule(**changes)]


def test_invalid_and_unsupported_rules_are_refused_with_their_cause(owner, source):
    minutes = {"Minutes": 15}
    unsupported = {
        "ReplicationTime": ON | {"Time": minutes},
        "EncryptionConfiguration": {"ReplicaKmsKeyID": "key"},
    }
    cases = [
        ([rule(Destination=TO | {name: value})], "NotImplemented", name) for name, value in unsupported.items()
    ] + [
        ([rule(SourceSelectionCriteria={"ReplicaModifications": ON})], "NotImplemented", "ReplicaModifications"),
        ([rule(Destination=TO | {"Metrics": ON | {"EventThreshold": {"Minutes": -1}}})], "MalformedXML", "Minutes"),
        ([], "MalformedXML", "Rule"),
        ([rule(Status="enabled")], "MalformedXML", "Status"),
        ([rule(Prefix="a")], "MalformedXML", "Filter"),
        ([rule(Filter={"Prefix": "a", "Tag": TAG})], "MalformedXML", "Filter"),
        ([rule(Destination=TO | {"StorageClass": "COLD"})], "MalformedXML", "StorageClass"),
        ([rule(Filter={"And": {"Tags": [TAG, TAG]}})], "InvalidTag", "same key"),
        ([rule(ID="x" * 256)], "InvalidArgument", "255"),
        ([rule(Priority=-1)], "InvalidArgument", "Priority"),
        ([rule(), rule(Priority=2)], "InvalidArgument", "unique"),
        ([rule(Destination={"Bucket": "absent"})], "InvalidArgument", "arn:aws:s3:::"),
        ([rule(), rule(ID="s")], "InvalidRequest", "Priority"),
        ([rule(DeleteMarkerReplication=None)], "InvalidRequest", "DeleteMarkerReplication"),
        ([rule(Filter={"Tag": TAG}, DeleteMarkerReplication=ON)], "InvalidRequest", "tags"),
        ([rule(Filter=None, Prefix="")], "InvalidRequest", "Filter"),
        ([legacy("one", "a"), legacy("two", "ab")], "InvalidRequest", "overlapping"),
        ([legacy("one", "a"), rule()], "InvalidRequest", "Filter"),
        ([rule(Destination=TO | {"Account": "elsewhere"})], "InvalidRequest", "elsewhere"),
    ]
    for rules, code, cause in cases:
        with error(code, 501 if code == "NotImplemented" else 400) as caught:
            configure(owner, source, *rules)
        assert cause in caught.value.response["Error"]["Message"]
    with error("ReplicationConfigurationNotFoundError", 404):
        owner.get_bucket_replication(Bucket=source)


def test_a_bucket_that_the_operator_has_not_listed_cannot_replicate(owner):
    owner.create_bucket(Bucket="unlisted")
    owner.put_bucket_versioning(Bucket="unlisted", VersioningConfiguration=ON)
    with error("InvalidRequest", 400) as caught:
        configure(owner, "unlisted", rule())
    assert "operator" in caught.value.response["Error"]["Message"]


def test_rules_need_versioning_and_keep_it_enabled(owner, source):
    configure(owner, source, rule())
    with error("InvalidBucketState", 409):
        owner.put_bucket_versioning(Bucket=source, VersioningConfiguration={"Status": "Suspended"})
    owner.delete_bucket_replication(Bucket=source)
    owner.put_bucket_versioning(Bucket=source, VersioningConfiguration={"Status": "Suspended"})
    with error("InvalidRequest", 400):
        configure(owner, source, rule())


def test_whoever_puts_rules_must_be_allowed_to_read_what_they_cover(site, owner, source):
    user, arn = add_user(site)
    configure(owner, source, rule())
    secret = {"StringEquals": {"s3:ExistingObjectTag/k": "secret"}}
    set_policy(
        owner,
        source,
        arn,
        ("Allow", "s3:PutReplicationConfiguration", ""),
        ("Allow", ["s3:GetObject", "s3:GetObjectVersion"], "/shared/*"),
        ("Deny", "s3:GetObject", "/shared/logs/private/*"),
        ("Deny", "s3:GetObject", "/shared/tagged/*", secret),
    )
    for prefix in ("", "other/", "shared/", "shared/logs/", "shared/logs/private/a", "shared/tagged/"):
        with error("AccessDenied", 403):
            configure(user, source, rule(Filter={"Prefix": prefix}))
    configure(user, source, rule(Filter={"Prefix": "shared/logs/public/"}))
    configure(user, source, rule(Filter={"And": {"Prefix": "shared/tagged/", "Tags": [TAG]}}))


def test_only_the_versions_that_a_rule_covers_have_a_status(owner, source):
    owner.put_object(Bucket=source, Key="in/old", Body=b"")
    configure(owner, source, rule(Filter={"Prefix": "in/"}), rule(ID="tag", Priority=2, Filter={"Tag": TAG}))
    owner.put_object(Bucket=source, Key="in/new", Body=b"x", ServerSideEncryption="AES256")
    owner.put_object(Bucket=source, Key="tagged", Body=b"x", Tagging="k=v")
    owner.copy_object(Bucket=source, Key="copy", CopySource=f"{source}/in/new", ServerSideEncryption="AES256")
    assert [status(owner, source, key) for key in ("in/old", "copy")] == [None, None]
    assert status(owner, source, "tagged") in ("PENDING", "FAILED")
    eventually(lambda: owner.get_object(Bucket=source, Key="in/new")["ReplicationStatus"] == "FAILED")
    owner.delete_bucket_replication(Bucket=source)
    eventually(lambda: status(owner, source, "in/new") is None)


def test_a_lifecycle_spares_versions_until_they_leave_the_queue(owner, source):
    def keys():
        return [entry["Key"] for entry in owner.list_objects_v2(Bucket=source).get("Contents", [])]

    configure(owner, source, rule(Filter={"Prefix": "queued"}))
    for key in ("queued", "unqueued"):
        owner.put_object(Bucket=source, Key=key, Body=b"x")
    expire = {"Filter": {}, "Expiration": {"Days": 1}, **ON}
    owner.put_bucket_lifecycle_configuration(Bucket=source, LifecycleConfiguration={"Rules": [expire]})
    eventually(lambda: "unqueued" not in keys())
    assert keys() == ["queued"]
    owner.delete_bucket_replication(Bucket=source)
    eventually(lambda: not keys())


def test_a_replica_keeps_its_time_and_is_stored_once(service, s3, versioned):
    clients = [as_replica(service.client(), origin(2), modified=1_600_000_000_000) for _ in range(6)]
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        ids = set(pool.map(lambda one: one.put_object(Bucket=versioned, Key="k", Body=b"two")["VersionId"], clients))
    assert "VersionId" not in as_replica(service.client(), origin(1)).put_object(Bucket=versioned, Key="k", Body=b"one")
    assert len(ids) == 1 and history(s3, versioned) == list(ids)
    found = s3.get_object(Bucket=versioned, Key="k")
    assert (found["Body"].read(), found["ReplicationStatus"]) == (b"two", "REPLICA")
    assert found["LastModified"] == datetime.datetime.fromtimestamp(1_600_000_000, datetime.timezone.utc)
    s3.copy_object(Bucket=versioned, Key="copy", CopySource=f"{versioned}/k")
    assert status(s3, versioned, "copy") is None


def test_a_late_replica_does_not_bring_back_a_deleted_object(service, s3, versioned):
    put, delete = (as_replica(service.client(), origin(number)) for number in (1, 2))
    version = put.put_object(Bucket=versioned, Key="k", Body=b"x")["VersionId"]
    markers = [delete.delete_object(Bucket=versioned, Key="k") for _ in range(2)]
    assert markers[0]["DeleteMarker"] and markers[0]["VersionId"] == markers[1]["VersionId"]
    assert put.put_object(Bucket=versioned, Key="k", Body=b"x")["VersionId"] == version
    assert history(s3, versioned) == [version, markers[0]["VersionId"]]
    with error("NoSuchKey", 404):
        s3.get_object(Bucket=versioned, Key="k")


def test_of_two_uploads_of_one_replica_only_the_first_completed_is_stored(service, s3, versioned):
    sender, place = as_replica(service.client(), origin(1)), {"Bucket": versioned, "Key": "k"}
    uploads = [sender.create_multipart_upload(**place)["UploadId"] for _ in range(2)]
    ids = set()
    for upload in uploads:
        part = {"PartNumber": 1, "ETag": sender.upload_part(**place, UploadId=upload, PartNumber=1, Body=b"x")["ETag"]}
        ids.add(
            sender.complete_multipart_upload(**place, UploadId=upload, MultipartUpload={"Parts": [part]})["VersionId"]
        )
    assert len(ids) == 1 and history(s3, versioned) == list(ids)
    assert status(s3, versioned, "k") == "REPLICA"
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=versioned)


def test_an_upload_of_a_replica_is_refused_once_versioning_is_suspended(service, s3, versioned):
    sender, place = as_replica(service.client(), origin(1)), {"Bucket": versioned, "Key": "k"}
    upload = sender.create_multipart_upload(**place)["UploadId"]
    part = {"PartNumber": 1, "ETag": sender.upload_part(**place, UploadId=upload, PartNumber=1, Body=b"x")["ETag"]}
    s3.put_bucket_versioning(Bucket=versioned, VersioningConfiguration={"Status": "Suspended"})
    s3.put_object(**place, Body=b"local")
    with error("InvalidRequest", 400):
        sender.complete_multipart_upload(**place, UploadId=upload, MultipartUpload={"Parts": [part]})
    assert s3.get_object(**place)["Body"].read() == b"local"


def test_a_replica_needs_its_own_permission(service, s3, versioned):
    user, arn = add_user(service)
    as_replica(user, origin(1))
    place, ordinary = {"Bucket": versioned, "Key": "k"}, ["s3:PutObject", "s3:DeleteObject"]
    needs = {
        "s3:ReplicateObject": [lambda: user.put_object(**place), lambda: user.create_multipart_upload(**place)],
        "s3:ReplicateDelete": [lambda: user.delete_object(Bucket=versioned, Key="other")],
    }
    for allowed in needs:
        set_policy(s3, versioned, arn, ("Allow", [*ordinary, allowed], "/*"))
        for action, calls in needs.items():
            for call in calls:
                if action == allowed:
                    call()
                    continue
                with error("AccessDenied", 403):
                    call()


def test_a_replica_header_must_be_signed(s3, versioned):
    url = s3.generate_presigned_url("put_object", {"Bucket": versioned, "Key": "k"})
    response = requests.put(url, b"x", headers={"x-cairn-replica-of": origin(1)}, timeout=30)
    assert response.status_code == 403 and "x-cairn-replica-of" in response.text
    assert history(s3, versioned) == []


def test_malformed_and_misplaced_replicas_are_refused(service, s3, bucket):
    place, sender = {"Bucket": bucket, "Key": "k"}, as_replica(service.client(), origin(1))
    s3.put_object(**place, Body=b"x")
    with error("InvalidRequest", 400):
        sender.delete_object(**place)
    with error("InvalidArgument", 400):
        sender.put_object(**place, Body=b"y", WriteOffsetBytes=1)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)
    for of, modified in [("no-version", None), ("a/1", None), ("x" * 128 + origin(1), None), (origin(1), "today")]:
        with error("InvalidArgument", 400):
            as_replica(service.client(), of, modified).put_object(**place)
    with error("InvalidArgument", 400):
        sender.delete_object(**place, VersionId="null")
    with error("NotImplemented", 501):
        sender.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")
    assert history(s3, bucket) == ["null"]
