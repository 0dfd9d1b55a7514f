"""MinIO's ListenBucketNotification and ListenNotification. Clients listen at the gateway, and write by way of the server."""

import concurrent.futures
import contextlib
import json
import time
import uuid

import boto3
import pytest
import requests
from botocore.auth import HmacV1QueryAuth, S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from conftest import REGION, Keys, Process, Service, free_port
from minio import Minio
from harness.pki import Authority, SecureServer
from harness.tools import eventually

CREATED = "s3:ObjectCreated:*"


@pytest.fixture
def name():
    return f"listener-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def service(cluster, name):
    service = Service(cluster.server.url, cluster.server.port, cluster.add_user(name), cluster)
    eventually(lambda: listen(service, "", events="none").status_code == 400)
    return service


def listen(service, bucket, keys=None, url=None, **query):
    keys, url = keys or service.keys, url or service.cluster.gateway.url
    query = {"events": CREATED, "ping": "1"} | query
    pairs = [(name, one) for name, value in query.items() for one in value.split(",")]
    request = AWSRequest("GET", f"{url}/{bucket}", params=pairs)
    S3SigV4Auth(Credentials(keys.access_key, keys.secret_key), "s3", REGION).add_auth(request)
    request = request.prepare()
    return requests.get(request.url, headers=dict(request.headers), stream=True, timeout=120)


def lines(answer):
    assert answer.status_code == 200, answer.text
    deadline = time.monotonic() + 120
    for line in answer.iter_lines(None):
        assert time.monotonic() < deadline
        yield json.loads(line)["Records"]


def heard(answer):
    return ((line[0]["eventName"], line[0]["s3"]["object"]["key"]) for line in lines(answer) if line)


def set_policy(s3, bucket, effect):
    statement = {"Effect": effect, "Principal": "*", "Action": "s3:ListenBucketNotification", "Resource": f"arn:aws:s3:::{bucket}"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))


def test_each_write_after_the_answers_head_is_heard_if_it_passes_the_filters(service, s3, bucket):
    s3.put_object(Bucket=bucket, Key="in/before.jpg")
    with listen(service, bucket, events=f"{CREATED},s3:ObjectRemoved:Delete", prefix="in/", suffix=".jpg") as answer:
        for key in ["in/a b+ü.jpg", "out/a.jpg", "in/a.png"]:
            s3.put_object(Bucket=bucket, Key=key)
        s3.delete_object_tagging(Bucket=bucket, Key="in/before.jpg")
        s3.delete_object(Bucket=bucket, Key="in/before.jpg")
        events = heard(answer)
        assert next(events) == ("s3:ObjectCreated:Put", "in/a b+ü.jpg")
        assert next(events) == ("s3:ObjectRemoved:Delete", "in/before.jpg")


def test_minios_client_listens_with_its_default_events(cluster, service, s3, bucket):
    keys = {"access_key": service.keys.access_key, "secret_key": service.keys.secret_key}
    minio = Minio(f"127.0.0.1:{cluster.gateway.port}", **keys, secure=False)
    with concurrent.futures.ThreadPoolExecutor() as pool, minio.listen_bucket_notification(bucket) as events:
        first = pool.submit(next, events)
        try:
            eventually(lambda: s3.put_object(Bucket=bucket, Key="a/b") and first.done())
        finally:
            # Ends the thread where it has heard nothing.
            set_policy(s3, bucket, "Deny")
    assert first.result()["Records"][0]["s3"]["object"]["key"] == "a/b"


def test_without_a_bucket_one_hears_ones_own_that_allow_it_and_new_ones(cluster, service, user, s3, bucket):
    root = service.client(cluster.root)
    service.client(user).create_bucket(Bucket=f"{bucket}-others")
    s3.create_bucket(Bucket=f"{bucket}-denied")
    set_policy(s3, f"{bucket}-denied", "Deny")
    with listen(service, "") as answer:
        for name in [f"{bucket}-others", f"{bucket}-denied", bucket]:
            root.put_object(Bucket=name, Key=name)
        s3.create_bucket(Bucket=f"{bucket}-new")
        keys, stream = set(), lines(answer)
        while len(keys) < 2:
            s3.put_object(Bucket=f"{bucket}-new", Key="new")
            keys |= {record["s3"]["object"]["key"] for record in next(stream) or []}
        assert keys == {bucket, "new"}


def test_nothing_is_heard_after_the_buckets_policy_took_the_right_away(service, user, s3, bucket):
    assert listen(service, bucket, user).status_code == 403
    set_policy(s3, bucket, "Allow")
    assert requests.get(f"{service.url}/{bucket}?events={CREATED}", stream=True, timeout=60).status_code == 403
    with eventually(lambda: listen(service, bucket, user)) as answer:
        s3.delete_bucket_policy(Bucket=bucket)
        s3.put_object(Bucket=bucket, Key="secret")
        assert list(heard(answer)) == []


@pytest.mark.parametrize("loss", ["key", "policy", "bucket"])
@pytest.mark.sample(2)
def test_the_answer_ends_with_what_it_rests_on(cluster, service, name, s3, bucket, loss):
    keys = {"aws_access_key_id": cluster.root.access_key, "aws_secret_access_key": cluster.root.secret_key}
    iam = boto3.client("iam", endpoint_url=service.url, region_name=REGION, **keys)
    key = iam.create_access_key(UserName=name)["AccessKey"]
    with eventually(lambda: listen(service, bucket, Keys(key["AccessKeyId"], key["SecretAccessKey"]))) as answer:
        if loss == "key":
            iam.update_access_key(UserName=name, AccessKeyId=key["AccessKeyId"], Status="Inactive")
        elif loss == "policy":
            policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Action": "s3:Listen*", "Resource": "*"}]}
            iam.put_user_policy(UserName=name, PolicyName="deaf", PolicyDocument=json.dumps(policy))
        else:
            s3.delete_bucket(Bucket=bucket)
        assert list(heard(answer)) == []


def test_a_client_certificate_listens_until_its_user_is_disabled(tmp_path):
    authority = Authority(tmp_path)
    tls = {"cert": str(authority.issue("anna")), "timeout": 120}
    with SecureServer(tmp_path, "--tls-client-ca", authority.file) as server:
        server.command("user", "add", "anna")
        url, tls["verify"] = f"{server.url}/annas", str(server.ca)
        requests.put(url, **tls).raise_for_status()
        events = heard(requests.get(f"{url}?events={CREATED}&ping=1", stream=True, **tls))
        requests.put(f"{url}/key", **tls).raise_for_status()
        assert next(events) == ("s3:ObjectCreated:Put", "key")
        server.command("user", "disable", "anna")
        assert list(events) == []


def test_an_idle_answer_is_kept_alive_until_the_gateway_ends(cluster, service, bucket, tmp_path):
    port = free_port()
    arguments = ["gateway", "--listen", f"127.0.0.1:{port}", "--join", f"127.0.0.1:{cluster.rpc}"]
    gateway = Process(arguments, cluster.environment, port, tmp_path / "log")
    try:
        stream = lines(listen(service, bucket, url=gateway.url))
        assert [next(stream), next(stream)] == [None, None]
    finally:
        assert gateway.stop() == 0
    assert not any(stream), "an answer that was cut off would have raised an error"


def test_listeners_are_bounded_and_wrong_ones_refused(service, bucket):
    for query, status in [({"events": "s3:Nothing"}, 400), ({"ping": "0"}, 400), ({"events": "s3:ObjectAccessed:*"}, 501)]:
        assert listen(service, bucket, **query).status_code == status
    assert listen(service, f"{bucket}-none").status_code == 404
    with contextlib.ExitStack() as stack:
        assert [stack.enter_context(listen(service, bucket)).status_code for _ in range(33)] == [200] * 32 + [503]
    eventually(lambda: listen(service, bucket)).close()


@pytest.mark.parametrize("is_named", [True, False])
def test_the_last_events_of_a_deleted_bucket_are_heard_or_the_answer_is_cut(service, s3, bucket, is_named):
    s3.put_object(Bucket=bucket, Key="last")
    with listen(service, bucket if is_named else "", events="s3:ObjectRemoved:*") as answer:
        s3.delete_object(Bucket=bucket, Key="last")
        s3.delete_bucket(Bucket=bucket)
        with contextlib.suppress(requests.exceptions.ChunkedEncodingError):
            assert next(heard(answer), None) == ("s3:ObjectRemoved:Delete", "last")


def test_presigned_urls_do_not_listen(service, bucket):
    keys = Credentials(service.keys.access_key, service.keys.secret_key)
    version2, for_a_list = HmacV1QueryAuth(keys), HmacV1QueryAuth(keys)
    version2.QSAOfInterest = ["events"]
    for signer in [S3SigV4QueryAuth(keys, "s3", REGION), version2, for_a_list]:
        why = "SignatureDoesNotMatch" if signer is for_a_list else "cannot be used to listen"
        for path in [f"{bucket}/", ""]:
            request = AWSRequest("GET", f"{service.url}/{path}?events=s3%3AObjectCreated%3APut")
            signer.add_auth(request)
            with requests.get(request.url, headers=dict(request.headers), stream=True, timeout=120) as answer:
                assert answer.status_code == 403 and why in answer.text
