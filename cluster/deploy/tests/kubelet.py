"""A simulated scheduler and kubelet for one namespace. It runs the pods' real commands.

It restarts containers that exit, and runs readiness probes and preStop hooks, but no liveness probes.
"""

import subprocess
import threading
import time
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from urllib.error import HTTPError

from control_plane import ControlPlane
from harness import Manifest, run
from network import GATEWAY, Container
from pods import Objects, Pod

NODE = "node"
PORT = 10250
POLL_SECONDS = 1
RESTART_SECONDS = 10


class Kubelet:
    """`images` has the program of each image. Any other image can't be pulled."""

    def __init__(self, plane: ControlPlane, namespace: str, images: dict[str, Path]) -> None:
        self.plane, self.namespace, self.images = plane, namespace, images
        self.api = f"api/v1/namespaces/{namespace}"
        self.workers: dict[str, Worker] = {}
        self.deletions: list[Deletion] = []
        self.stopping = threading.Event()
        self.objects = self.read_objects()
        status = {
            "addresses": [{"type": "InternalIP", "address": GATEWAY}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": PORT}},
        }
        plane.call("POST", "api/v1/nodes", {"metadata": {"name": NODE}, "status": status})
        self.thread = threading.Thread(target=self.watch)
        self.thread.start()

    def close(self) -> None:
        self.stopping.set()
        for thread in (self.thread, *self.workers.values()):
            thread.join()

    def read_objects(self) -> Objects:
        paths = {"ConfigMap": "configmaps", "Secret": "secrets?fieldSelector=type=kubernetes.io/tls"}
        return {
            f"{kind}/{item['metadata']['name']}": item
            for kind, path in paths.items()
            for item in self.plane.call("GET", f"{self.api}/{path}")["items"]
        }

    def watch(self) -> None:
        while not self.stopping.wait(POLL_SECONDS):
            self.objects = self.read_objects()
            pods = {
                pod["metadata"]["uid"]: pod for pod in self.plane.call("GET", f"{self.api}/pods")["items"]
            }
            live = {uid for uid, pod in pods.items() if "deletionTimestamp" not in pod["metadata"]}
            for worker in self.workers.values():
                if worker.uid not in live and not worker.deleted.is_set():
                    self.deletions.append(Deletion(worker, list(self.workers.values())))
                    worker.deleted.set()
            self.workers = {name: worker for name, worker in self.workers.items() if worker.is_alive()}
            for uid in live:
                if (name := pods[uid]["metadata"]["name"]) not in self.workers:
                    # The pod may be gone again.
                    with suppress(HTTPError):
                        worker = Worker(self, pods[uid])
                        worker.start()
                        self.workers = {**self.workers, name: worker}


class Worker(threading.Thread):
    """One pod, from its binding to its removal."""

    def __init__(self, kubelet: Kubelet, manifest: Manifest) -> None:
        super().__init__()
        metadata, spec, plane = manifest["metadata"], manifest["spec"], kubelet.plane
        name, self.uid = metadata["name"], metadata["uid"]
        self.kubelet, self.path, self.deleted = kubelet, f"{kubelet.api}/pods/{name}", threading.Event()
        self.component = metadata["labels"].get("app.kubernetes.io/component")
        self.running: dict[str, Container] = {}
        self.ready_since: float | None = None
        self.reported: object = None
        claims = {}
        for volume in (volume for volume in spec["volumes"] if "persistentVolumeClaim" in volume):
            path = f"{kubelet.api}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}"
            claims[volume["name"]] = plane.network.directory(plane.call("GET", path)["metadata"]["uid"])
        if "nodeName" not in spec:
            plane.call("POST", f"{self.path}/binding", {"metadata": {"name": name}, "target": {"name": NODE}})
        host = f"{name}.{spec.get('subdomain', 'pod')}.{kubelet.namespace}.svc.cluster.local"
        self.pod = Pod(plane.network, host, spec, claims)
        for volume in (volume for volume in spec["volumes"] if "projected" in volume):
            path = f"{kubelet.api}/serviceaccounts/{spec['serviceAccountName']}/token"
            token = plane.call("POST", path, {"spec": {"expirationSeconds": 86400}})["status"]["token"]
            files = {"token": token, "namespace": kubelet.namespace, "ca.crt": plane.certificate.read_text()}
            self.pod.write(volume["name"], {name: text.encode() for name, text in files.items()})

    def pause(self, seconds: float) -> bool:
        """Returns whether the pod should still run."""
        return not self.deleted.wait(seconds) and not self.kubelet.stopping.is_set()

    def run(self) -> None:
        spec = self.pod.spec
        for container in spec.get("initContainers", []):
            while self.pause(0) and self.execute(container) != 0:
                self.pause(RESTART_SECONDS)
        while self.pause(0):
            code = self.execute(self.pod.main)
            if spec["restartPolicy"] == "Never":
                self.patch({"phase": "Succeeded" if code == 0 else "Failed"})
                break
            self.pause(RESTART_SECONDS)
        while self.pause(POLL_SECONDS):
            pass
        if self.deleted.is_set():
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
            with suppress(HTTPError):
                self.kubelet.plane.call("DELETE", self.path, options)

    def execute(self, spec: Manifest) -> int | None:
        """Runs a container until it exits or the pod is deleted."""
        if spec["image"] not in self.kubelet.images:
            self.report("Pending", {"waiting": {"reason": "ErrImagePull"}}, is_ready=False)
            return None
        self.pod.program = self.kubelet.images[spec["image"]]
        self.mount(self.kubelet.read_objects())
        container, process = self.pod.launch(spec)
        self.running = {spec["name"]: container}
        is_main = spec is self.pod.main
        phase = "Running" if is_main else "Pending"
        while self.pause(POLL_SECONDS if is_main else 0.2) and process.poll() is None:
            self.mount(self.kubelet.objects)
            if is_main:
                is_ready = "readinessProbe" not in spec or self.pod.passes("readiness")
                self.report(phase, {"running": {}}, is_ready=is_ready)
        if self.deleted.is_set() and process.poll() is None:
            if "lifecycle" in spec:
                run(*container.inside(spec["lifecycle"]["preStop"]["exec"]["command"]))
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(self.pod.spec["terminationGracePeriodSeconds"])
        self.running = {}
        self.pod.kill()
        if self.pause(0):
            reason = "CrashLoopBackOff" if is_main else "PodInitializing"
            self.report(phase, {"waiting": {"reason": reason}}, is_ready=False)
        return process.returncode

    def mount(self, objects: Objects) -> None:
        # `helm uninstall` deletes the ConfigMap before the pods have stopped.
        with suppress(KeyError):
            self.pod.mount(objects)

    def report(self, phase: str, state: Manifest, *, is_ready: bool) -> None:
        if self.reported == (phase, state, is_ready):
            return
        self.reported, self.ready_since = (phase, state, is_ready), time.time() if is_ready else None
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        main = {"name": self.pod.main["name"], "image": self.pod.main["image"], "ready": is_ready}
        conditions = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]
        self.patch(
            {"phase": phase, "conditions": conditions, "containerStatuses": [{**main, "state": state}]}
        )

    def patch(self, status: Manifest) -> None:
        try:
            body = {"metadata": {"uid": self.uid}, "status": status}
            self.kubelet.plane.call("PATCH", f"{self.path}/status", body)
        except HTTPError as error:
            # The pod is gone, or was replaced.
            if error.code not in (404, 409) and "metadata.uid" not in error.read().decode():
                raise


class Deletion:
    """A deleted pod, and for how many seconds each other ready pod of its component had then been ready."""

    def __init__(self, worker: Worker, workers: list[Worker]) -> None:
        self.name, self.component, self.was_ready = (
            worker.pod.name,
            worker.component,
            bool(worker.ready_since),
        )
        others = (it for it in workers if it.component == worker.component and it is not worker)
        since = (it.ready_since for it in others if not it.deleted.is_set())
        self.others_ready_for = [time.time() - start for start in since if start]
