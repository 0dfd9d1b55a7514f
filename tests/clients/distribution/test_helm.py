"""The chart, by real helm. In the place of Kubernetes, each pod is a process at a loopback address of its own."""

import contextlib
import json
import os
import secrets
import socket
import socketserver
import threading

import pytest
import yaml

from conftest import BINARY, Keys, Service, free_port
from harness.pages import TOP, answers, program, running
from harness.state_example import check_example, example
from harness.tools import eventually, run

pytestmark = pytest.mark.full

CHART = TOP / "docker/helm/cairn"
REQUIRED = "image.repository=example.org/cairn,existingSecret=keys"
NAMES = ["CAIRN_CLUSTER_SECRET", "CAIRN_MASTER_KEY", "CAIRN_ROOT_ACCESS_KEY", "CAIRN_ROOT_SECRET_KEY"]
SECRET = {name: secrets.token_hex(20) for name in [*NAMES, "APP_SECRET_KEY"]}


def render(*values, flags=()):
    text = run(program("helm"), "template", "c", CHART, *flags, "--set", ",".join([REQUIRED, *values])).stdout
    return {f"{thing['kind']}/{thing['metadata']['name']}": thing for thing in yaml.safe_load_all(text) if thing}


class Pod:
    """What the kubelet would make of a workload's template. `nodes` is what DNS would say of the headless Service."""

    def __init__(self, things, workload, address, nodes, directory):
        [self.container] = things[workload]["spec"]["template"]["spec"]["containers"]
        self.address, self.child = address, None
        self.ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        rpc = things["Service/c-storage"]["spec"]["ports"][0]["port"]
        words = {"0.0.0.0": address, f"c-storage:{rpc}": ",".join(f"{node}:{rpc}" for node in nodes)}
        for volume in things[workload]["spec"]["template"]["spec"].get("volumes", []):
            if "emptyDir" in volume:
                continue
            (directory / volume["name"]).mkdir(exist_ok=True)
            for name, text in things[f"ConfigMap/{volume['configMap']['name']}"]["data"].items():
                (directory / volume["name"] / name).write_text(text)
        for mount in self.container.get("volumeMounts", []):
            if mount["name"] == "tmp":
                continue
            (directory / mount["name"] / "lost+found").mkdir(parents=True, exist_ok=True)
            words[mount["mountPath"]] = str(directory / mount["name"])

        def here(text):
            for word, meant in words.items():
                text = text.replace(word, meant)
            return text

        def value(variable):
            match variable.get("valueFrom"):
                case {"secretKeyRef": {"name": "keys", "key": key}}:
                    return SECRET[key]
                case {"configMapKeyRef": {"name": name, "key": key}}:
                    return things[f"ConfigMap/{name}"]["data"][key]
                case {"fieldRef": {"fieldPath": "status.podIP"}}:
                    return address
            return here(variable["value"])

        sources, shared = [{"secretRef": {"name": "keys"}}], {}
        if workload == "StatefulSet/c-storage":
            sources.append({"configMapRef": {"name": "c-gateway-env"}})
            shared = things["ConfigMap/c-gateway-env"]["data"]
        assert self.container["envFrom"] == sources
        self.variables = SECRET | shared | {variable["name"]: value(variable) for variable in self.container["env"]}
        words |= {f"$({name})": text for name, text in self.variables.items()}
        self.arguments = [here(argument) for argument in self.container["args"]]

    def keep_running(self, stack):
        if self.child is None or self.child.poll() is not None:
            self.child = stack.enter_context(running(BINARY, *self.arguments, env=os.environ | self.variables))

    def url(self, port):
        return f"http://{self.address}:{self.ports[port]}"

    def passes(self, kind):
        probe = self.container[f"{kind}Probe"]
        if get := probe.get("httpGet"):
            return answers(self.url(get["port"]) + get["path"])
        with socket.socket() as connection:
            return connection.connect_ex((self.address, self.ports[probe["tcpSocket"]["port"]])) == 0


@contextlib.contextmanager
def deployed(things, network, directory):
    """S3 clients of the gateways, and the storage pods, once all probes pass and the cluster is whole."""
    nodes = [f"{network}.{1 + number}" for number in range(things["StatefulSet/c-storage"]["spec"]["replicas"])]
    storage = [Pod(things, "StatefulSet/c-storage", at, nodes, directory / str(number)) for number, at in enumerate(nodes)]
    count = things["Deployment/c-gateway"]["spec"]["replicas"]
    gateways = [Pod(things, "Deployment/c-gateway", f"{network}.{101 + number}", nodes, directory) for number in range(count)]
    pods = storage + gateways

    def is_whole():
        for pod in pods:
            pod.keep_running(stack)
        if not all(pod.passes(kind) for pod in pods for kind in ("startup", "liveness", "readiness")):
            return False
        told = run(BINARY, "status", "--json", "--endpoint", gateways[0].url("s3"), env=os.environ | SECRET, ok=None)
        status = json.loads(told.stdout or "{}")
        up = sorted(node["address"].split(":")[0] for node in status.get("nodes", []) if node["up"])
        return up == nodes and status["copies"] == 3 and status["health"] == "healthy"

    with contextlib.ExitStack() as stack:
        eventually(is_whole, 240)
        eventually(lambda: all(answers(f"{pod.url('metrics')}/metrics") for pod in pods))
        keys = Keys(SECRET["CAIRN_ROOT_ACCESS_KEY"], SECRET["CAIRN_ROOT_SECRET_KEY"])
        yield [Service(pod.url("s3"), pod.ports["s3"], keys, None).client() for pod in gateways], storage


@pytest.mark.parametrize("values", ["", ",state=#", ",state=#,gateway.tlsSecret=tls,storage.disks=2,storage.storageClass=fast,storage.topologyKey="])
def test_helm_finds_no_fault(values):
    run(program("helm"), "lint", "--strict", CHART, "--set", REQUIRED + values)


def test_the_chart_is_of_this_version():
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == run(BINARY, "--version").stdout.split()[1]


def test_there_are_no_default_secrets():
    assert "existingSecret" in run(program("helm"), "template", CHART, "--set", "image.repository=a", ok=False).stderr
    assert not [name for name in render() if name.startswith("Secret/")]


def test_each_selector_finds_its_own_pods_and_only_s3_is_open_to_others():
    things = render()
    storage, gateway = "StatefulSet/c-storage", "Deployment/c-gateway"

    def found(selector):
        labels = selector.get("matchLabels", selector).items()
        return [name for name in (storage, gateway) if labels <= things[name]["spec"]["template"]["metadata"]["labels"].items()]

    for name in (storage, "Service/c-storage", "PodDisruptionBudget/c-storage"):
        assert found(things[name]["spec"]["selector"]) == [storage]
    for name in (gateway, "Service/c-s3", "PodDisruptionBudget/c-gateway"):
        assert found(things[name]["spec"]["selector"]) == [gateway]
    policy = things["NetworkPolicy/c"]["spec"]
    rpc, s3 = policy["ingress"]
    assert found(policy["podSelector"]) == [storage, gateway]
    assert rpc["from"] == [{"podSelector": policy["podSelector"]}]
    assert s3 == {"ports": [{"port": 9000, "protocol": "TCP"}], "from": []}


def test_unquoted_values_reach_cairn_as_settings_that_it_accepts(tmp_path):
    (tmp_path / "values.yaml").write_text("""
        image: {tag: 20270101}
        env:
          CAIRN_SIGV2: off
          CAIRN_ENCRYPT: on
          CAIRN_CONSOLE: off
          CAIRN_MDNS: off
          CAIRN_RESERVE: 1000000
          CAIRN_STORAGE_CLASS: [STANDARD_IA, GLACIER_IR]
          CAIRN_REGION:
    """)
    things = render(flags=["--values", tmp_path / "values.yaml"])
    pod = Pod(things, "Deployment/c-gateway", "127.0.0.1", ["127.0.0.1"], tmp_path)
    assert pod.container["image"] == "example.org/cairn:20270101" and "CAIRN_REGION" not in pod.variables
    run(BINARY, "config", "check", env=os.environ | pod.variables)
    assert [pod.variables[f"CAIRN_{name}"] for name in ("RESERVE", "STORAGE_CLASS")] == ["1000000", "STANDARD_IA,GLACIER_IR"]


def test_adding_a_node_restarts_no_other():
    three, four = (render(f"storage.replicas={count}")["StatefulSet/c-storage"]["spec"] for count in (3, 4))
    assert three["template"] == four["template"]


@pytest.mark.parametrize(
    ("setting", "restarts_storage"),
    [("CAIRN_REGION=eu-1", False), ("CAIRN_MINIO_DEFAULTS=on", False), ("CAIRN_RESERVE=1GiB", True), ("RUST_LOG=debug", True)],
)
def test_every_pod_gets_a_setting_but_storage_pods_restart_only_for_their_own(tmp_path, setting, restarts_storage):
    before, after = render(), render(f"env.{setting}")
    assert (before["StatefulSet/c-storage"] != after["StatefulSet/c-storage"]) == restarts_storage
    assert before["Deployment/c-gateway"] != after["Deployment/c-gateway"]
    name, value = setting.split("=")
    for workload in ("StatefulSet/c-storage", "Deployment/c-gateway"):
        assert Pod(after, workload, "127.0.0.1", ["127.0.0.1"], tmp_path).variables[name] == value


def test_a_gateway_setting_with_a_reference_stays_where_kubernetes_expands_it():
    things = render("env.CAIRN_OIDC_ISSUER=$(ISSUER)")
    [container] = things["StatefulSet/c-storage"]["spec"]["template"]["spec"]["containers"]
    assert {"name": "CAIRN_OIDC_ISSUER", "value": "$(ISSUER)"} in container["env"]


def test_new_declared_state_restarts_only_the_gateways():
    none, one, other = render(), render("state=# one"), render("state=# other", "gateway.tlsSecret=tls")
    assert "ConfigMap/c-state" not in none and none["StatefulSet/c-storage"] == one["StatefulSet/c-storage"]
    one, other = (things["Deployment/c-gateway"]["spec"]["template"] for things in (one, other))
    assert one["metadata"]["annotations"] != other["metadata"]["annotations"]
    mounts = other["spec"]["containers"][0]["volumeMounts"]
    assert [mount["name"] for mount in mounts] == [volume["name"] for volume in other["spec"]["volumes"]] == ["tmp", "tls", "state"]
    assert "--set-file" in run(program("helm"), "template", CHART, "--set", f"{REQUIRED},state.buckets=a", ok=False).stderr


def test_the_gateways_apply_the_declared_state_before_they_are_ready(tmp_path):
    (tmp_path / "state.toml").write_text(example("docker/state.toml"))
    ports = [f"ports.{name}={free_port()}" for name in ("s3", "rpc", "metrics")]
    things = render("env.CAIRN_RESERVE=64MiB", *ports, flags=["--set-file", f"state={tmp_path}/state.toml"])
    with deployed(things, "127.77.4", tmp_path) as (gateways, _):
        for gateway in gateways:
            check_example(gateway.meta.endpoint_url, SECRET["APP_SECRET_KEY"])


class Relay(socketserver.ThreadingTCPServer):
    """Passes connections on to `target` once it is open."""

    daemon_threads, is_open, target = True, False, None

    def finish_request(self, connection, _):
        def pump(source, sink):
            with contextlib.suppress(OSError):
                while data := source.recv(1 << 16):
                    sink.sendall(data)
                sink.shutdown(socket.SHUT_WR)

        if self.is_open:
            with socket.create_connection(self.target) as onward:
                threading.Thread(target=pump, args=[onward, connection], daemon=True).start()
                pump(connection, onward)


def test_a_restarted_node_is_not_ready_until_it_has_caught_up(tmp_path):
    things = render("env.CAIRN_RESERVE=64MiB", *(f"ports.{name}={free_port()}" for name in ("s3", "rpc", "metrics")))
    with deployed(things, "127.77.3", tmp_path) as ((s3, _), storage), Relay(("127.0.0.1", 0), None) as relay, contextlib.ExitStack() as stack:
        threading.Thread(target=relay.serve_forever, args=[0.02], daemon=True).start()
        stack.callback(relay.shutdown)
        *others, pod = storage
        pod.child.terminate()
        pod.child.wait(60)
        s3.create_bucket(Bucket="missed")
        s3.put_object(Bucket="missed", Key="a", Body=b"a")
        # It reaches the others and learns who leads, but the leaders cannot send it their logs.
        pod.address = "127.77.3.9"
        relay.target = (pod.address, pod.ports["rpc"])
        pod.arguments = [word for word in pod.arguments if not word.startswith(("--rpc", "--advertise"))]
        pod.arguments += [f"--rpc={pod.address}:{pod.ports['rpc']}", f"--advertise=127.0.0.1:{relay.server_address[1]}"]
        pod.keep_running(stack)
        eventually(lambda: answers(f"{pod.url('rpc')}/v1/health"))
        assert not pod.passes("readiness")
        eventually(lambda: all(other.passes("readiness") for other in others))
        relay.is_open = True
        eventually(lambda: pod.passes("readiness"))


def test_the_pods_form_a_cluster_and_find_each_other_again_at_new_addresses(tmp_path):
    ports = set()
    while len(ports) < 3:
        ports.add(free_port())
    things = render("env.CAIRN_RESERVE=64MiB", *(f"ports.{name}={ports.pop()}" for name in ("s3", "rpc", "metrics")))
    body = os.urandom(1 << 20)
    with deployed(things, "127.77.1", tmp_path) as ((one, other), _):
        one.create_bucket(Bucket="charted")
        other.put_object(Bucket="charted", Key="key", Body=body)
    with deployed(things, "127.77.2", tmp_path) as ((one, _), _):
        assert one.get_object(Bucket="charted", Key="key")["Body"].read() == body
