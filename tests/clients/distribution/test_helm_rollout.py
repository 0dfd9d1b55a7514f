"""Upgrades and repairs of the chart's storage pods, with real helm and kubectl against a real control plane."""

import contextlib
import datetime
import shutil

import pytest

from harness.kubernetes_control_plane import ControlPlane, Namespace
from harness.kubernetes_kubelet import Deletion, Kubelet, image_tag, is_ready, is_storage, is_terminating, name_of
from harness.pages import TOP, blocks, follow, section
from harness.tools import run

pytestmark = pytest.mark.full

CHART = TOP / "docker/helm/cairn"
# The last release whose StatefulSet replaced its own pods.
RELEASED_COMMIT = "ca6c5ad4"
PODS = [f"cairn-storage-{ordinal}" for ordinal in range(3)]
ONE_AT_A_TIME = [Deletion(name, []) for name in reversed(PODS)]


class Release:
    """The release `cairn`, in a namespace of its own."""

    def __init__(self, namespace, kubelet):
        self.namespace = namespace
        self.kubelet = kubelet

    def install(self, *flags, chart=CHART):
        values = "image.repository=example.org/cairn,image.tag=old,existingSecret=keys"
        self.namespace.helm("install", "cairn", chart, "--wait", "--set", values, *flags)
        self.wait_until_ready("old")

    def upgrade(self, values, *flags, ok=True):
        return self.namespace.helm("upgrade", "cairn", CHART, "--reuse-values", "--set", values, *flags, ok=ok)

    def storage_pods(self):
        return {name: pod for name, pod in self.namespace.objects("pods").items() if is_storage(pod)}

    def statefulset(self):
        path = f"/apis/apps/v1/namespaces/{self.namespace.name}/statefulsets/cairn-storage"
        return self.namespace.control_plane.call("GET", path)

    def ready_tags(self):
        return {name: image_tag(pod) for name, pod in self.storage_pods().items() if is_ready(pod)}

    def wait_until_ready(self, tag):
        self.kubelet.wait_for(lambda: self.ready_tags() == dict.fromkeys(PODS, tag))

    def wait_until_down(self, *names):
        self.kubelet.wait_for(lambda: set(self.ready_tags()) == set(PODS) - set(names))

    def settle(self):
        """Gives the controllers and the chart's scripts the chance to delete whatever they would."""

        def is_observed():
            statefulset = self.statefulset()
            return statefulset["status"]["observedGeneration"] == statefulset["metadata"]["generation"]

        self.kubelet.wait_for(is_observed)
        for _ in range(2):
            self.kubelet.let_scripts_act()

    def deleted_pods(self):
        return [deletion.pod for deletion in self.kubelet.deletions]

    def assert_rollout_was_safe(self):
        assert sorted(self.deleted_pods()) == PODS
        assert [deletion for deletion in self.kubelet.deletions if deletion.others_down] == []

    def follow_guide(self, command, **variables):
        """Runs the block of the guide that contains this command."""
        guide = blocks(section("guide/install.md", "Kubernetes"))
        [block] = [text for language, text in guide if language == "sh" and command in text]
        environment = {"KUBECONFIG": str(self.namespace.kubeconfig)} | variables
        follow(f"```sh\n{block}```", self.namespace.directory, environment)


@pytest.fixture(scope="module")
def control_plane(tmp_path_factory):
    directory = tmp_path_factory.mktemp("control-plane")
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, directory / "etcd", ignore_errors=True)
        yield ControlPlane(directory, stack)


@pytest.fixture(scope="module")
def released_chart(tmp_path_factory):
    directory = tmp_path_factory.mktemp("released-chart")
    run("git", "-C", TOP, "archive", f"--output={directory}/chart.tar", RELEASED_COMMIT, "docker/helm/cairn")
    run("tar", "-x", "-C", directory, "-f", directory / "chart.tar")
    return directory / "docker/helm/cairn"


@pytest.fixture
def release(control_plane, tmp_path):
    namespace = Namespace(control_plane, tmp_path)
    with Kubelet(namespace) as kubelet:
        yield Release(namespace, kubelet)


def test_an_upgrade_replaces_one_pod_at_a_time_and_helm_can_wait_for_it(release):
    release.install()
    release.upgrade("image.tag=new", "--wait")
    assert release.ready_tags() == dict.fromkeys(PODS, "new")
    assert release.kubelet.deletions == ONE_AT_A_TIME


@pytest.mark.parametrize("down", PODS)
def test_an_upgrade_deletes_no_other_pod_while_one_is_down(release, down):
    release.install()
    release.kubelet.kill_machine_of(down)
    release.wait_until_down(down)
    release.upgrade("image.tag=new")
    release.settle()
    assert set(release.deleted_pods()) <= {down}

    release.kubelet.revive_machines()
    release.wait_until_ready("new")
    release.assert_rollout_was_safe()


def test_a_rollout_pauses_when_a_pod_goes_down_in_the_middle(release):
    release.install()
    release.kubelet.is_failing = lambda pod: image_tag(pod) == "new"
    release.upgrade("image.tag=new")
    release.kubelet.wait_for(release.deleted_pods)
    release.kubelet.kill_machine_of(PODS[0])
    release.wait_until_down(PODS[0], PODS[2])
    release.kubelet.is_failing = lambda pod: False
    release.kubelet.wait_for(lambda: PODS[2] in release.ready_tags())
    release.settle()
    assert PODS[1] not in release.deleted_pods()

    release.kubelet.revive_machines()
    release.wait_until_ready("new")
    release.assert_rollout_was_safe()


def test_of_two_unready_pods_neither_is_deleted(release):
    """An unready node may still hold the vote that a group needs."""
    release.install()
    release.kubelet.is_failing = lambda pod: name_of(pod) != PODS[0]
    release.wait_until_down(*PODS[1:])
    release.upgrade("image.tag=new")
    release.settle()
    assert release.deleted_pods() == []


def test_the_next_pod_waits_until_the_previous_has_been_ready_for_a_while(release):
    release.install()
    release.kubelet.ready_offset = datetime.timedelta(hours=1)
    release.upgrade("image.tag=new")
    release.kubelet.wait_for(lambda: release.ready_tags().get(PODS[2]) == "new")
    release.settle()
    assert release.deleted_pods() == [PODS[2]]


def test_a_broken_update_stops_at_one_pod_and_a_rollback_repairs_it(release):
    release.install()
    release.kubelet.is_failing = lambda pod: image_tag(pod) == "broken"
    release.upgrade("image.tag=broken", "--wait", "--timeout=10s", ok=False)
    release.kubelet.wait_for(release.deleted_pods)
    release.settle()
    release.namespace.helm("rollback", "cairn", "1")
    release.wait_until_ready("old")
    assert release.deleted_pods() == [PODS[2], PODS[2]]


def test_gateway_settings_and_growth_restart_no_storage_pod(release):
    release.install()
    before = release.statefulset()["spec"]["template"]
    release.upgrade("env.CAIRN_DOMAIN=s3.example.org,env.CAIRN_REGION=eu-1,gateway.replicas=3,storage.replicas=4")
    assert release.statefulset()["spec"]["template"] == before
    release.kubelet.wait_for(lambda: len(release.ready_tags()) == 4)
    release.settle()
    assert release.deleted_pods() == []


def test_all_pods_come_back_after_a_restart_of_all_and_after_a_full_stop(release):
    release.install()
    release.namespace.kubectl("delete", "pods", "--all", "--wait=false")
    release.kubelet.wait_for(lambda: len(release.deleted_pods()) == 3)
    release.wait_until_ready("old")
    release.upgrade("storage.replicas=0,gateway.replicas=0", "--wait")
    release.kubelet.wait_for(lambda: not release.storage_pods())
    release.upgrade("storage.replicas=3,gateway.replicas=2,image.tag=new")
    release.wait_until_ready("new")
    release.settle()
    assert sorted(release.deleted_pods()) == sorted(PODS * 2)


def test_kubectl_rollout_restart_replaces_one_pod_at_a_time(release):
    release.install()
    release.follow_guide("rollout restart")
    release.kubelet.wait_for(lambda: len(release.deleted_pods()) == 3)
    release.wait_until_ready("old")
    assert release.kubelet.deletions == ONE_AT_A_TIME


def test_the_guide_waits_for_the_rollout(release):
    release.install()
    release.upgrade("image.tag=new")
    release.follow_guide("rollout status")
    assert release.ready_tags() == dict.fromkeys(PODS, "new")


def test_the_rollout_pod_may_only_read_and_evict_storage_pods(release):
    release.install()
    account = f"--as=system:serviceaccount:{release.namespace.name}:cairn-rollout"
    gateway = next(name for name in release.namespace.objects("pods") if "gateway" in name)

    def is_allowed(*request):
        return release.namespace.kubectl("auth", "can-i", account, *request, ok=None).stdout.strip() == "yes"

    assert is_allowed("create", f"pods/{PODS[0]}", "--subresource=eviction")
    assert not is_allowed("create", f"pods/{gateway}", "--subresource=eviction")
    assert not is_allowed("delete", f"pods/{PODS[0]}")
    assert not is_allowed("patch", "statefulsets/cairn-storage")
    assert not is_allowed("get", "secrets/keys")


# Helm 3 patches objects on the client, and Helm 4 keeps doing so for the releases that Helm 3 installed.
@pytest.mark.parametrize("server_side", ["true", "false"])
def test_a_release_of_the_previous_chart_upgrades_safely_while_a_pod_is_down(release, released_chart, server_side):
    release.install(f"--server-side={server_side}", "--set=env.CAIRN_REGION=eu-1", chart=released_chart)
    statefulset_uid = release.statefulset()["metadata"]["uid"]
    release.kubelet.kill_machine_of(PODS[0])
    release.wait_until_down(PODS[0])
    release.upgrade("image.tag=new")
    release.settle()
    assert set(release.deleted_pods()) <= {PODS[0]}

    release.kubelet.revive_machines()
    release.wait_until_ready("new")
    release.assert_rollout_was_safe()
    assert release.statefulset()["metadata"]["uid"] == statefulset_uid
    assert "strategy" not in release.namespace.kubectl("get", "serviceaccounts,roles,rolebindings,jobs").stdout

    # The previous chart has no rollout pod, so its StatefulSet must replace the pods again.
    release.namespace.helm("rollback", "cairn", "1")
    assert release.statefulset()["spec"]["updateStrategy"]["type"] == "RollingUpdate"
    release.wait_until_ready("old")


def test_the_guide_prepares_a_previous_release_for_an_upgrade_without_hooks(release, released_chart):
    release.install(chart=released_chart)
    release.upgrade("image.tag=new", "--no-hooks", ok=False)
    release.settle()
    assert release.deleted_pods() == []
    release.follow_guide("kubectl patch")
    release.upgrade("image.tag=new", "--no-hooks")
    release.wait_until_ready("new")
    assert release.kubelet.deletions == ONE_AT_A_TIME


def claim_uids(release):
    claims = release.namespace.objects("persistentvolumeclaims")
    return {name: claim["metadata"]["uid"] for name, claim in claims.items() if not is_terminating(claim)}


def report_machine_of(release, pod, ready):
    """Registers the pod's machine with this status. `Unknown` means that its kubelet has stopped reporting."""
    name = release.namespace.objects("pods")[pod]["spec"]["nodeName"]
    machine = {"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": ready}]}}
    release.namespace.control_plane.call("POST", "/api/v1/nodes", machine)


@pytest.mark.parametrize("already_terminating", [False, True])
def test_the_guide_replaces_the_pod_and_the_claims_of_a_dead_machine(release, already_terminating):
    release.install("--set=storage.disks=2")
    before = claim_uids(release)
    lost = PODS[1]
    release.kubelet.kill_machine_of(lost)
    release.wait_until_down(lost)
    report_machine_of(release, lost, "Unknown")
    if already_terminating:
        # Kubernetes does this five minutes after a machine has stopped responding.
        release.namespace.kubectl("delete", "pod", lost, "--wait=false")
    release.follow_guide("kubectl delete", POD=lost)
    release.wait_until_ready("old")
    after = claim_uids(release)
    assert after.keys() == before.keys()
    assert {name for name in before if before[name] != after[name]} == {f"disk0-{lost}", f"disk1-{lost}"}


def test_the_guide_deletes_nothing_of_an_unready_pod_on_a_live_machine(release):
    release.install()
    release.kubelet.is_failing = lambda pod: pod["metadata"]["name"] == PODS[1]
    release.wait_until_down(PODS[1])
    report_machine_of(release, PODS[1], "True")
    claims = claim_uids(release)
    pods = release.storage_pods()
    release.follow_guide("kubectl delete", POD=PODS[1])
    assert claim_uids(release) == claims
    assert release.storage_pods() == pods
