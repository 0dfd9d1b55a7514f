"""Events to real brokers and databases."""

import json
import os
import socket
import urllib.parse

import pytest
from harness.brokers import PASSWORD, JetStream, Kafka, Mosquitto, Nats, PostgreSql, RabbitMq, Redis
from conftest import BINARY
from s3.encryption.test_secrets import Store
from harness.tools import eventually, run

pytestmark = pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")

PUT, DELETE = "s3:ObjectCreated:Put", "s3:ObjectRemoved:Delete"
LOGIN = f"cairn:{urllib.parse.quote(PASSWORD, safe='')}"
# In seconds: what has failed for long is tried once a minute.
PATIENCE = 240


class Sender(Store):
    """A server with a bucket for each target, of the same name."""

    def __init__(self, broker, directory):
        super().__init__(directory)
        self.broker, self.disks = broker, self.disks[:1]
        self.environment["RUST_LOG"] = "trace,openraft=error,cairn_storage=info"

    def send_to(self, **urls):
        targets = [f"--event-broker={name}={url}" for name, url in urls.items()]
        self.service = self.start(*targets, "--event-ca", self.broker.ca, "--event-identity", self.broker.identity)
        s3 = self.service.client()
        for name in urls:
            s3.create_bucket(Bucket=name)
            rule = {"QueueArn": f"arn:minio:sqs::{name}:{self.broker.kind}", "Events": [PUT, "s3:ObjectRemoved:*"]}
            s3.put_bucket_notification_configuration(Bucket=name, NotificationConfiguration={"QueueConfigurations": [rule]})
        return s3

    def log(self):
        return (self.directory / "server.log").read_text(errors="replace")

    def failures(self, name):
        return [line for line in self.log().splitlines() if f"{name}:{self.broker.kind}" in line and "failed to deliver" in line]

    def waiting(self, name):
        status = run(BINARY, "status", "--json", "--endpoint", self.service.url, env=os.environ | self.environment)
        queues = json.loads(status.stdout)["events"]
        return next((queue["waiting"] for queue in queues if queue["target"].startswith(f"{name}:")), None)


SLOW_TO_START = [pytest.param(broker, marks=pytest.mark.full) for broker in [RabbitMq, Kafka]]


@pytest.fixture(scope="module", params=[Nats, JetStream, Mosquitto, Redis, PostgreSql, *SLOW_TO_START])
def broker(request):
    with request.param.running() as broker:
        yield broker


@pytest.fixture
def sender(broker, tmp_path):
    sender = Sender(broker, tmp_path)
    yield sender
    sender.stop()
    assert "s3cret" not in sender.log()


def histories(broker, bucket):
    """For each key what happened to it, in the order of arrival, without what came again."""
    found = {}
    for record in broker.records():
        if record["s3"]["bucket"]["name"] == bucket:
            thing = record["s3"]["object"]
            history = found.setdefault(urllib.parse.unquote_plus(thing["key"]), {})
            history.setdefault(thing["sequencer"], (record["eventName"], thing.get("size")))
    return {key: list(history.values()) for key, history in found.items()}


@pytest.mark.slow
def test_events_arrive_in_order_and_wait_while_the_broker_is_down(broker, sender):
    sender.environment["CAIRN_EVENT_TOKENS"] = f"secure={PASSWORD}"
    s3, expected = sender.send_to(secure=broker.url(), plain=broker.url(login=LOGIN, tls=False)), {}

    def write(*keys):
        for key in keys:
            for size in range(3):
                s3.put_object(Bucket="secure", Key=key, Body=b"x" * size)
            s3.delete_object(Bucket="secure", Key=key)
            expected.setdefault(key, []).extend([(PUT, 0), (PUT, 1), (PUT, 2), (DELETE, None)])

    write("a", "b", "c d/ü+'", "\x01" * 1024)
    s3.put_object(Bucket="plain", Key="a", Body=b"")
    eventually(lambda: histories(broker, "secure") == expected and histories(broker, "plain"), PATIENCE)
    eventually(lambda: sender.waiting("secure") == 0, PATIENCE)
    broker.stop()
    try:
        before = sender.failures("secure")
        write("a", "later")
        eventually(lambda: sender.failures("secure") != before and sender.waiting("secure") == 8, PATIENCE)
    finally:
        broker.start()
    eventually(lambda: histories(broker, "secure") == expected, PATIENCE)


def test_what_is_not_acknowledged_goes_on_waiting(broker, sender):
    cases = {
        "password": (broker.url(login="cairn:wrong-s3cret"), ""),
        # The certificate is not for this name.
        "impostor": (broker.url(login=LOGIN, host="localhost"), ""),
    }
    for number, (rest, why) in enumerate(broker.refused.items()):
        cases[f"refused{number}"] = (broker.url(rest, LOGIN), why)
    s3 = sender.send_to(**{name: url for name, (url, _) in cases.items()})
    for name in cases:
        s3.put_object(Bucket=name, Key="a", Body=b"")
    for name, (_, why) in cases.items():
        failure = eventually(lambda: sender.failures(name), PATIENCE)[0]
        # Only the first failure is logged, and on a busy machine that may be a timeout.
        assert any(text in failure.lower() for text in (why.lower(), "in time", "timed out", "timeout"))
        eventually(lambda: sender.waiting(name) == 1, PATIENCE)


@pytest.mark.parametrize("broker", [Kafka], indirect=True)
@pytest.mark.full
def test_silent_bootstrap_brokers_hold_nothing_up(broker, sender):
    with socket.create_server(("127.0.0.1", 0), backlog=1024) as silent:
        others = f"&broker=127.0.0.1:{silent.getsockname()[1]}" * 100
        sender.send_to(raced=broker.url(broker.rest + others, LOGIN)).put_object(Bucket="raced", Key="a")
        eventually(lambda: histories(broker, "raced"), PATIENCE)


class TestDatabases:
    @pytest.fixture(params=[Redis, PostgreSql])
    def broker(self, request):
        with request.param.running() as broker:
            yield broker

    def test_a_namespace_has_the_last_event_of_each_object_that_is_there(self, broker, sender):
        s3 = sender.send_to(names=broker.url(broker.namespace, LOGIN))
        for key, body in [("it's ü", b"1"), ("gone", b""), ("it's ü", b"22")]:
            s3.put_object(Bucket="names", Key=key, Body=body)
        s3.delete_object(Bucket="names", Key="gone")
        s3.put_bucket_versioning(Bucket="names", VersioningConfiguration={"Status": "Enabled"})
        s3.put_object(Bucket="names", Key="marked")
        s3.delete_object(Bucket="names", Key="marked")
        eventually(lambda: sender.waiting("names") == 0, PATIENCE)
        sizes = {key: value["Records"][0]["s3"]["object"]["size"] for key, value in broker.objects().items()}
        assert sizes == {"names/it's ü": 2}


def test_a_wrong_target_ends_the_server_before_it_touches_a_disk(tmp_path):
    done = run(BINARY, "server", tmp_path / "disk", "--listen=127.0.0.1:0", "--event-broker=a=nats://u:s3cret@host", ok=False)
    assert "`subject`" in done.stderr and "s3cret" not in done.stderr and not (tmp_path / "disk").exists()
