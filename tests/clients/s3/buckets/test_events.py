"""Events of buckets, as two targets are told of them by a server and by a gateway in front of it."""

import http.server
import json
import os
import secrets
import threading
import time
import urllib.parse
import uuid

import pytest
import requests
from conftest import BINARY, Cluster, Keys, Process, Service, free_port
from harness.expect import error
from minio import Minio
from minio.notificationconfig import NotificationConfig, PrefixFilterRule, QueueConfig
from harness.tools import run

DAY = 2
ARN = "arn:cairn:sqs:us-east-1:{}:webhook"


class Hook:
    """A target: what it was told, in order, and whether it takes anything."""

    def __init__(self):
        hook = self
        self.is_well = True
        self.told = []

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                if hook.is_well:
                    hook.told.append((self.headers.get("Authorization"), json.loads(body)))
                self.send_response(200 if hook.is_well else 503)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()
        self.url = f"http://127.0.0.1:{self.server.server_port}/hook?s3cret=in-the-url"

    def records(self, bucket):
        """Those of a bucket, without those that came again."""
        found = {}
        for _, message in self.told:
            for record in message.get("Records", []):
                if record["s3"]["bucket"]["name"] == bucket:
                    thing = record["s3"]["object"]
                    found.setdefault((thing["key"], thing["sequencer"]), record)
        return list(found.values())

    def wait_for(self, bucket, count, seconds=90):
        deadline = time.monotonic() + seconds
        while len(self.records(bucket)) < count:
            assert time.monotonic() < deadline, self.records(bucket)
            time.sleep(0.05)
        return self.records(bucket)


class Telling(Cluster):
    """One disk, a server and a gateway, and the targets `one`, with a token, and `two`."""

    def __init__(self, directory):
        self.root = Keys("ROOTROOTROOTROOTROOT", secrets.token_hex(20))
        self.one, self.two = Hook(), Hook()
        self.directory = directory
        self.environment = {
            "CAIRN_ROOT_ACCESS_KEY": self.root.access_key,
            "CAIRN_ROOT_SECRET_KEY": self.root.secret_key,
            "CAIRN_CLUSTER_SECRET": secrets.token_hex(32),
            "CAIRN_RESERVE": "64MiB",
            "CAIRN_LIFECYCLE_DAY": f"{DAY}s",
            "CAIRN_STORAGE_CLASS": "STANDARD_IA",
            "CAIRN_OBJECT_OWNERSHIP": "ObjectWriter",
            "CAIRN_EVENT_WEBHOOK": f"one={self.one.url},two={self.two.url}",
            "CAIRN_EVENT_TOKENS": "one=s3cret-token",
            "RUST_LOG": "debug",
        }
        self.port, self.rpc = free_port(), free_port()
        self.start_server()
        port = free_port()
        arguments = ["gateway", "--listen", f"127.0.0.1:{port}", "--join", f"127.0.0.1:{self.rpc}"]
        self.gateway = Process(arguments, self.environment, port, directory / "gateway.log")

    def start_server(self):
        listen = ["--listen", f"127.0.0.1:{self.port}", "--rpc", f"127.0.0.1:{self.rpc}"]
        arguments = ["server", self.directory / "disk", *listen]
        self.server = Process(arguments, self.environment, self.port, self.directory / "server.log")

    def waiting(self, target):
        """How many events wait for a target, as root is shown it."""
        status = run(BINARY, "status", "--json", "--endpoint", self.server.url, env=os.environ | self.environment)
        queues = {queue["target"]: queue["waiting"] for queue in json.loads(status.stdout)["events"]}
        return queues[f"{target}:webhook"]


@pytest.fixture(scope="module")
def telling(tmp_path_factory):
    telling = Telling(tmp_path_factory.mktemp("events"))
    yield telling
    telling.stop()
    for log in ["server.log", "gateway.log"]:
        assert "s3cret" not in (telling.directory / log).read_text()


@pytest.fixture(scope="module")
def service(telling):
    keys = telling.add_user("anna")
    return Service(telling.server.url, telling.server.port, keys, telling)


def rule(target, *events, id="rule", **filters):
    rules = [{"Name": name, "Value": value} for name, value in filters.items()]
    key = {"Filter": {"Key": {"FilterRules": rules}}} if rules else {}
    return {"Id": id, "QueueArn": ARN.format(target), "Events": [f"s3:{event}" for event in events], **key}


def tell(s3, bucket, *rules):
    s3.put_bucket_notification_configuration(
        Bucket=bucket, NotificationConfiguration={"QueueConfigurations": list(rules)}
    )


ALL = ["ObjectCreated:*", "ObjectRemoved:*", "LifecycleExpiration:*", "ObjectTagging:*", "ObjectAcl:Put"]


def test_each_thing_that_happens_is_told(telling, service, s3, bucket):
    tell(s3, bucket, rule("one", *ALL))
    names = []

    def happens(name, do):
        answer = do()
        names.append(name)
        record = telling.one.wait_for(bucket, len(names))[-1]
        assert (record["eventName"], record["eventSource"]) == (name, "aws:s3")
        assert record["s3"]["configurationId"] == "rule"
        assert record["requestParameters"]["sourceIPAddress"] == "127.0.0.1"
        assert record["userIdentity"]["principalId"] == f"AWS:{service.keys.user_id}"
        request = answer.get("ResponseMetadata", {}).get("HTTPHeaders", answer.get("headers", {}))["x-amz-request-id"]
        assert record["responseElements"]["x-amz-request-id"] == request
        assert urllib.parse.unquote_plus(record["s3"]["object"]["key"]) == "a b/ü+"
        return answer, record["s3"]["object"]

    key = {"Bucket": bucket, "Key": "a b/ü+"}
    put, thing = happens("ObjectCreated:Put", lambda: s3.put_object(Body=b"12345", **key))
    assert (thing["size"], thing["eTag"], "versionId" in thing) == (5, put["ETag"].strip('"'), False)
    form = s3.generate_presigned_post(bucket, key["Key"])

    def post():
        answer = requests.post(form["url"], data=form["fields"], files={"file": b"form"}, timeout=30)
        assert answer.status_code == 204
        return {"headers": answer.headers}

    happens("ObjectCreated:Post", post)
    happens("ObjectCreated:Copy", lambda: s3.copy_object(CopySource=key, MetadataDirective="REPLACE", **key))
    upload = s3.create_multipart_upload(**key)["UploadId"]
    part = s3.upload_part(Body=b"part", PartNumber=1, UploadId=upload, **key)["ETag"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": part}]}
    happens(
        "ObjectCreated:CompleteMultipartUpload",
        lambda: s3.complete_multipart_upload(UploadId=upload, MultipartUpload=parts, **key),
    )
    happens("ObjectCreated:Copy", lambda: s3.copy_object(CopySource=key, MetadataDirective="REPLACE", **key))
    tags = {"TagSet": [{"Key": "a", "Value": "b"}]}
    happens("ObjectTagging:Put", lambda: s3.put_object_tagging(Tagging=tags, **key))
    happens("ObjectTagging:Delete", lambda: s3.delete_object_tagging(**key))
    happens("ObjectAcl:Put", lambda: s3.put_object_acl(ACL="public-read", **key))
    happens("ObjectRemoved:Delete", lambda: s3.delete_object(**key))
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    put, thing = happens("ObjectCreated:Put", lambda: s3.put_object(Body=b"", **key))
    assert thing["versionId"] == put["VersionId"]
    deleted, thing = happens("ObjectRemoved:DeleteMarkerCreated", lambda: s3.delete_object(**key))
    assert thing["versionId"] == deleted["VersionId"]
    versions = {"Objects": [{"Key": key["Key"], "VersionId": put["VersionId"]}]}
    _, thing = happens("ObjectRemoved:Delete", lambda: s3.delete_objects(Bucket=bucket, Delete=versions))
    assert thing["versionId"] == put["VersionId"]

    s3.put_object(Bucket=bucket, Key="old", Body=b"")
    ends = {"ID": "ends", "Status": "Enabled", "Filter": {"Prefix": "old"}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [ends]})
    record = telling.one.wait_for(bucket, len(names) + 2)[-1]
    assert record["eventName"] == "LifecycleExpiration:DeleteMarkerCreated"
    assert record["userIdentity"]["principalId"] == "s3.amazonaws.com"

    told = [message for _, message in telling.one.told if message.get("Bucket") == bucket]
    assert [message["Event"] for message in told] == ["s3:TestEvent"]
    assert {token for token, _ in telling.one.told} == {"Bearer s3cret-token"}
    assert not telling.two.records(bucket)


def test_a_key_is_told_of_by_its_prefix_and_suffix(telling, s3, bucket):
    photos = rule("one", "ObjectCreated:Put", id="photos", Prefix="photos/", Suffix=".jpg")
    tell(s3, bucket, photos, rule("two", "ObjectCreated:*", id="texts", suffix=".txt"))
    for key in ["photos/a.png", "a.jpg", "photos/a.jpg", "photos/a.txt", "last.txt"]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"")
    # Of several keys the order is not promised.
    assert {record["s3"]["object"]["key"] for record in telling.two.wait_for(bucket, 2)} == {"photos/a.txt", "last.txt"}
    assert [record["s3"]["object"]["key"] for record in telling.one.wait_for(bucket, 1)] == ["photos/a.jpg"]
    tell(s3, bucket)
    s3.put_object(Bucket=bucket, Key="b.txt", Body=b"untold")
    tell(s3, bucket, rule("two", "ObjectCreated:*"))
    s3.put_object(Bucket=bucket, Key="b.txt", Body=b"")
    # Those of one key come in order.
    assert telling.two.wait_for(bucket, 3)[2]["s3"]["object"]["size"] == 0


@pytest.mark.full
@pytest.mark.slow
def test_a_target_that_is_down_misses_nothing_and_holds_up_nobody(telling, service, s3, bucket):
    tell(s3, bucket, rule("one", "ObjectCreated:*"), rule("two", "ObjectRemoved:*", id="removed"))
    telling.one.is_well = False
    try:
        for number in range(40):
            s3.put_object(Bucket=bucket, Key=f"key{number % 4}", Body=b"x" * number)
        s3.delete_object(Bucket=bucket, Key="key0")
        assert telling.two.wait_for(bucket, 1)[0]["eventName"] == "ObjectRemoved:Delete"
        assert telling.waiting("one") >= 40
        telling.server.stop()
        telling.start_server()
        assert not telling.one.records(bucket)
    finally:
        telling.one.is_well = True
    s3.put_object(Bucket=bucket, Key="key1", Body=b"x" * 40)
    records = telling.one.wait_for(bucket, 41, seconds=150)
    for key in range(4):
        sizes = [r["s3"]["object"]["size"] for r in records if r["s3"]["object"]["key"] == f"key{key}"]
        assert sizes == list(range(key, 40, 4)) + ([40] if key == 1 else [])


def test_rules_come_back_as_they_were_set_and_wrong_ones_change_nothing(telling, service, s3, bucket):
    assert "QueueConfigurations" not in s3.get_bucket_notification_configuration(Bucket=bucket)
    rules = [rule("one", "ObjectCreated:*", "ObjectRemoved:Delete", Prefix="a/"), rule("two", "ObjectAcl:Put", id="b")]
    tell(s3, bucket, *rules)
    wrong = [
        [rule("three", "ObjectCreated:*")],
        [rule("one", "ObjectCreated:*"), rule("two", "ObjectCreated:Put", id="b")],
        [rule("one", "ObjectEaten:*")],
        [rule("one", "ObjectCreated:*", middle="a")],
        [rule("one", "ObjectCreated:*") | {"QueueArn": "arn:aws:sqs:us-east-1:123456789012:queue"}],
    ]
    for rules_of_one in wrong:
        with error("InvalidArgument", 400):
            tell(s3, bucket, *rules_of_one)
    with error("NotImplemented", 501):
        tell(s3, bucket, rule("one", "ObjectRestore:Post"))
    with error("NotImplemented", 501):
        s3.put_bucket_notification_configuration(
            Bucket=bucket, NotificationConfiguration={"EventBridgeConfiguration": {}}
        )
    other = service.client(telling.add_user(f"ben-{uuid.uuid4().hex[:8]}"))
    with error("AccessDenied", 403):
        tell(other, bucket, rule("one", "ObjectCreated:*"))
    assert s3.get_bucket_notification_configuration(Bucket=bucket)["QueueConfigurations"] == rules


def test_minios_client_and_names_mean_the_same(telling, service, bucket):
    """By way of the gateway, which brings events, too."""
    keys = service.keys
    minio = Minio(
        f"127.0.0.1:{telling.gateway.port}", access_key=keys.access_key, secret_key=keys.secret_key, secure=False
    )
    queue = QueueConfig(
        queue="arn:minio:sqs::two:webhook",
        events=["s3:ObjectCreated:*"],
        config_id="1",
        prefix_filter_rule=PrefixFilterRule("a"),
    )
    minio.set_bucket_notification(bucket, NotificationConfig(queue_config_list=[queue]))
    assert minio.get_bucket_notification(bucket).queue_config_list == [queue]
    service.client().put_object(Bucket=bucket, Key="a/b c", Body=b"")
    assert telling.two.wait_for(bucket, 1)[0]["s3"]["object"]["key"] == "a/b+c"
    [message] = [message for _, message in telling.two.told if message.get("Key") == f"{bucket}/a/b c"]
    assert message["EventName"] == "s3:ObjectCreated:Put"
    minio.delete_bucket_notification(bucket)
    assert minio.get_bucket_notification(bucket) == NotificationConfig()


def test_events_of_annotations_name_the_annotation(telling, s3, bucket):
    tell(s3, bucket, rule("one", "ObjectAnnotation:*"))
    s3.put_object(Bucket=bucket, Key="k", Body=b"object")
    etag = s3.put_object_annotation(Bucket=bucket, Key="k", AnnotationName="n", AnnotationPayload=b"text")["ETag"]
    s3.delete_object_annotation(Bucket=bucket, Key="k", AnnotationName="n")
    assert [(record["eventName"], record["s3"]["objectAnnotation"]) for record in telling.one.wait_for(bucket, 2)] == [
        ("ObjectAnnotation:Put", [{"name": "n", "size": 4, "eTag": etag.strip('"')}]),
        ("ObjectAnnotation:Delete", [{"name": "n"}]),
    ]


def test_retention_and_transitions_are_told(telling, s3):
    bucket = f"locked-{uuid.uuid4().hex[:8]}"
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    tell(s3, bucket, rule("one", "ObjectRetention:Put", "LifecycleTransition"))
    s3.put_object(Bucket=bucket, Key="k", Body=bytes(200_000))
    s3.put_object_legal_hold(Bucket=bucket, Key="k", LegalHold={"Status": "OFF"})
    s3.put_object_retention(Bucket=bucket, Key="k", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": int(time.time()) + 3600})
    moves = {"Status": "Enabled", "Filter": {}, "Transitions": [{"Days": 0, "StorageClass": "STANDARD_IA"}]}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [moves]})
    retained, moved = telling.one.wait_for(bucket, 2)
    assert (retained["eventName"], moved["eventName"]) == ("ObjectRetention:Put", "LifecycleTransition")
    assert moved["lifecycleEventData"] == {"transitionEventData": {"destinationStorageClass": "STANDARD_IA"}}
