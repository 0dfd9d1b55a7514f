"""Events for a target that accepts only some of them: it limits their rate, has lost a broker, or refuses one."""

import collections
import json
import threading
import time

import pytest

from harness.brokers import JetStream, Kafka, PostgreSql, TwoKafkaBrokers, kafka_partition
from harness.mock_services import Handler, send_events, serving
from harness.sites import Site
from harness.tools import eventually
from integrations.test_brokers import LOGIN, histories

pytestmark = pytest.mark.full


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    yield site
    site.kill()


def send_to_broker(site, broker, rest=None):
    site.start(f"--event-broker=target={broker.url(rest, LOGIN)}", "--event-ca", broker.ca)
    send_events(site.s3, "bucket", f"target:{broker.kind}")


def queue_events(site, count):
    """Queues one event for each of `count` keys, by creating delete markers. Returns the keys."""
    keys = [f"key{number}" for number in range(count)]
    site.s3.put_bucket_versioning(Bucket="bucket", VersioningConfiguration={"Status": "Enabled"})
    for start in range(0, count, 1000):
        site.s3.delete_objects(
            Bucket="bucket", Delete={"Objects": [{"Key": key} for key in keys[start : start + 1000]]}
        )
    return set(keys)


def queue_of(site):
    [queue] = json.loads(site.cairn("status", "--json"))["events"]
    return queue


def test_a_webhook_that_allows_five_requests_a_second_gets_every_event(site):
    lock, per_second, received = threading.Lock(), collections.Counter(), set()

    def respond(_, body):
        with lock:
            second = int(time.monotonic())
            per_second[second] += 1
            if per_second[second] > 5:
                return 429, ""
        received.update(record["s3"]["object"]["key"] for record in json.loads(body).get("Records", []))
        return 200, ""

    with serving(Handler, respond=respond) as webhook:
        site.start(f"--event-webhook=target=http://127.0.0.1:{webhook.server_port}")
        send_events(site.s3, "bucket", "target:webhook")
        keys = queue_events(site, 1200)
        deadline = time.monotonic() + 500
        while queue_of(site)["waiting"] and time.monotonic() < deadline:
            time.sleep(2)
    assert (len(keys - received), queue_of(site)["lost"]) == (0, 0)
    # A round ends at the first 429, when at most 16 requests are in flight.
    assert max(per_second.values()) <= 5 + 16


def test_a_lost_kafka_broker_delays_only_its_partitions_and_loses_no_event(site):
    with TwoKafkaBrokers.running() as kafka:
        send_to_broker(site, kafka)
        kafka.second.kill()
        keys = queue_events(site, 1500)
        reachable = {key for key in keys if kafka_partition(f"bucket/{key}") != kafka.partition_of_second}
        eventually(lambda: histories(kafka, "bucket").keys() == reachable, 400)
        eventually(lambda: queue_of(site)["waiting"] == len(keys - reachable))
        kafka.start_second()
        eventually(lambda: histories(kafka, "bucket").keys() == keys, 240)
        eventually(lambda: not queue_of(site)["waiting"])
        assert queue_of(site)["lost"] == 0


@pytest.mark.parametrize("kind", [JetStream, PostgreSql, Kafka])
def test_an_event_that_is_too_large_for_a_broker_is_dropped_and_counted(site, kind):
    with kind.running() as broker:
        send_to_broker(site, broker, broker.create_small_destination())
        for key in ["short", "long" * 250, "last"]:
            site.s3.put_object(Bucket="bucket", Key=key)
        eventually(lambda: not queue_of(site)["waiting"])
        assert queue_of(site)["lost"] == 1
        assert site.processes[0].log.read_text().count("dropped an event that the target rejects") == 1
