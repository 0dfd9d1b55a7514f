"""Plays the scheduler and the kubelets of one namespace.

Storage and gateway pods are only reported as running. The chart's scripts run as real processes, with the tokens of
their service accounts.
"""

import contextlib
import dataclasses
import datetime
import re
import shutil
import subprocess
import threading

from harness.pages import running
from harness.tools import eventually

# Cairn's image has these, from Debian's essential packages and curl.
IMAGE_PROGRAMS = ["cat", "curl", "grep", "rm", "sed", "seq", "sh", "test", "touch"]
ACCOUNT_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"


def name_of(pod):
    return pod["metadata"]["name"]


def image_tag(pod):
    return pod["spec"]["containers"][0]["image"].split(":")[-1]


def is_storage(pod):
    return pod["metadata"]["labels"]["app.kubernetes.io/component"] == "storage"


def is_terminating(pod):
    return "deletionTimestamp" in pod["metadata"]


def is_ready(pod):
    conditions = pod["status"].get("conditions", [])
    return not is_terminating(pod) and any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)


@dataclasses.dataclass
class Deletion:
    """A storage pod that was deleted, and the other storage pods that were not ready then."""

    pod: str
    others_down: list[str]


class ScriptContainer:
    """A container's command as a process. Its volumes are directories, and its `sleep` is short and counted."""

    def __init__(self, namespace, pod):
        [self.container] = pod["spec"]["containers"]
        self.directory = namespace.directory / pod["metadata"]["uid"]
        self.mounts = {mount["mountPath"]: self.directory / mount["name"] for mount in self.container["volumeMounts"]}
        for directory in self.mounts.values():
            directory.mkdir(parents=True)
        control_plane = namespace.control_plane
        account = f"{namespace.api}/serviceaccounts/{pod['spec']['serviceAccountName']}"
        token = control_plane.call("POST", f"{account}/token", {"spec": {}})["status"]["token"]
        (self.mounts[ACCOUNT_PATH] / "token").write_text(token)
        shutil.copy(control_plane.authority.file, self.mounts[ACCOUNT_PATH] / "ca.crt")
        self.environment = {variable["name"]: variable["value"] for variable in self.container["env"]} | {
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(control_plane.port),
            "PATH": str(self._install_programs()),
        }
        self.stack = contextlib.ExitStack()
        command = self._map_paths(self.container["command"])
        self.process = self.stack.enter_context(running(*command, env=self.environment))

    def count_sleeps(self):
        return (self.directory / "sleeps").stat().st_size

    def passes_readiness_probe(self):
        probe = self.container.get("readinessProbe")
        if not probe:
            return True
        return subprocess.run(self._map_paths(probe["exec"]["command"]), env=self.environment).returncode == 0

    def _install_programs(self):
        programs = self.directory / "bin"
        programs.mkdir()
        for name in IMAGE_PROGRAMS:
            (programs / name).symlink_to(shutil.which(name))
        sleeps = self.directory / "sleeps"
        sleeps.touch()
        (programs / "sleep").write_text(f"#!/bin/sh\necho >>'{sleeps}'\nexec {shutil.which('sleep')} 0.3\n")
        (programs / "sleep").chmod(0o700)
        return programs

    def _map_paths(self, command):
        pattern = "|".join(map(re.escape, self.mounts))
        return [re.sub(pattern, lambda match: str(self.mounts[match[0]]), word) for word in command]


class Kubelet:
    """Runs in a thread while it is entered. A storage pod is ready only while a majority of them is running."""

    def __init__(self, namespace):
        self.namespace = namespace
        self.deletions = []
        # Selects the storage pods that run but fail their readiness probe.
        self.is_failing = lambda pod: False
        # When a pod is reported to have become ready, relative to now. The default skips minReadySeconds.
        self.ready_offset = datetime.timedelta(hours=-1)
        self._dead_machines = set()
        self._deleted_uids = set()
        self._containers = {}
        self._syncs = 0
        self._error = None
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self._thread.join()
        for container in self._containers.values():
            container.stack.close()
        self._raise_error()

    def kill_machine_of(self, pod_name):
        """The pod turns unready, as the node controller would report, and nobody confirms its deletion any more."""
        self._dead_machines.add(self.namespace.objects("pods")[pod_name]["spec"]["nodeName"])

    def revive_machines(self):
        self._dead_machines = set()

    def wait_for(self, condition):
        return eventually(lambda: self._raise_error() or condition(), 180)

    def let_scripts_act(self):
        """Returns once this kubelet and each running script have gone through several rounds."""
        self._wait_for_syncs()
        for container in list(self._containers.values()):
            target = container.count_sleeps() + 4
            self.wait_for(lambda c=container, n=target: c.process.poll() is not None or c.count_sleeps() >= n)
        self._wait_for_syncs()

    def _wait_for_syncs(self):
        target = self._syncs + 4
        self.wait_for(lambda: self._syncs >= target)

    def _raise_error(self):
        if self._error:
            raise self._error

    def _run(self):
        try:
            while not self._stopping.wait(0.2):
                self._sync()
                self._syncs += 1
        except Exception as error:
            self._error = error

    def _sync(self):
        pods = list(self.namespace.objects("pods").values())
        storage = [pod for pod in pods if is_storage(pod)]
        for pod in storage:
            if is_terminating(pod) and pod["metadata"]["uid"] not in self._deleted_uids:
                self._deleted_uids.add(pod["metadata"]["uid"])
                others_down = [name_of(other) for other in storage if other is not pod and not is_ready(other)]
                self.deletions.append(Deletion(name_of(pod), others_down))
        for uid in set(self._containers) - {pod["metadata"]["uid"] for pod in pods}:
            self._containers.pop(uid).stack.close()
        running_count = sum(pod["status"]["phase"] == "Running" and not is_terminating(pod) for pod in storage)
        has_quorum = running_count >= 2
        for pod in pods:
            self._sync_pod(pod, has_quorum)

    def _sync_pod(self, pod, has_quorum):
        uid = pod["metadata"]["uid"]
        machine = pod["spec"].get("nodeName")
        if not machine:
            binding = {"metadata": {"name": name_of(pod), "uid": uid}, "target": {"name": f"machine-{uid}"}}
            self._change(pod, "POST", "/binding", binding)
        elif machine in self._dead_machines:
            self._report(pod, "Running", False)
        elif is_terminating(pod):
            self._change(pod, "DELETE", "", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
        elif "command" in pod["spec"]["containers"][0]:
            self._sync_script(pod)
        elif is_storage(pod):
            self._report(pod, "Running", has_quorum and not self.is_failing(pod))
        else:
            self._report(pod, "Running", True)

    def _sync_script(self, pod):
        uid = pod["metadata"]["uid"]
        if uid not in self._containers:
            self._containers[uid] = ScriptContainer(self.namespace, pod)
        container = self._containers[uid]
        exit_status = container.process.poll()
        if exit_status is None:
            self._report(pod, "Running", container.passes_readiness_probe())
        else:
            assert pod["spec"]["restartPolicy"] == "Never", f"{name_of(pod)} exited with {exit_status}"
            self._report(pod, "Succeeded" if exit_status == 0 else "Failed", False)

    def _report(self, pod, phase, ready):
        if pod["status"]["phase"] == phase and is_ready(pod) == ready:
            return
        since = datetime.datetime.now(datetime.timezone.utc) + self.ready_offset
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": f"{since:%Y-%m-%dT%H:%M:%SZ}"}
        patch = {
            "metadata": {"resourceVersion": pod["metadata"]["resourceVersion"]},
            "status": {"phase": phase, "conditions": [condition]},
        }
        self._change(pod, "PATCH", "/status", patch)

    def _change(self, pod, method, subresource, body):
        """A pod that has changed or gone in the meantime is handled in the next round."""
        path = f"{self.namespace.api}/pods/{name_of(pod)}{subresource}"
        response = self.namespace.control_plane.request(method, path, body)
        assert response.ok or response.status_code in (404, 409), response.text
