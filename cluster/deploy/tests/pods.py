"""Turns a pod spec into containers."""

import base64
import re
import subprocess
from collections.abc import Mapping
from pathlib import Path

from harness import Manifest, get, until
from network import USER, Container, Interface, Mount, Network, kill

# By KIND/NAME.
Objects = Mapping[str, Manifest]


class Pod:
    """`host` is its DNS name. Its claims are directories that the caller provides, or else its own."""

    def __init__(
        self, network: Network, host: str, spec: Manifest, claims: Mapping[str, Path] | None = None
    ) -> None:
        assert spec["securityContext"]["runAsUser"] == spec["securityContext"]["runAsGroup"] == USER
        self.network, self.host, self.name, self.spec = network, host, host.split(".")[0], spec
        self.main, self.program = spec["containers"][0], network.program
        self.log = network.work / f"{self.name}.log"
        self.process: subprocess.Popen[bytes] | None = None
        self.objects: Objects = {}
        self.move()
        self.volumes = {
            name: network.directory(f"{self.name}-{self.interface.ip}/{name}")
            for name in (mount["name"] for mount in self.main["volumeMounts"])
        }
        self.volumes.update(claims or {})
        network.cleanup.callback(self.kill)

    def mount(self, objects: Objects) -> None:
        """Writes or updates the files of its ConfigMaps and Secrets."""
        self.objects = objects
        for volume in self.spec["volumes"]:
            if "configMap" in volume:
                data = objects[f"ConfigMap/{volume['configMap']['name']}"]["data"]
                self.write(volume["name"], {name: text.encode() for name, text in data.items()})
            elif "secret" in volume:
                data = objects[f"Secret/{volume['secret']['secretName']}"]["data"]
                self.write(volume["name"], {name: base64.b64decode(text) for name, text in data.items()})

    def write(self, volume: str, files: dict[str, bytes]) -> None:
        for name, content in files.items():
            path = self.volumes[volume] / name
            if not path.exists() or path.read_bytes() != content:
                path.with_name(".new").write_bytes(content)
                path.with_name(".new").replace(path)

    def move(self) -> None:
        self.interface = Interface(self.network, self.host)

    def value(self, variable: Manifest) -> str | None:
        match variable:
            case {"value": str(value)}:
                return value
            case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                return self.name
            case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key, "optional": True}}}:
                found = self.objects.get(f"ConfigMap/{name}")
                return str(found["data"][key]) if found else None
        raise NotImplementedError(variable)

    def container(self, spec: Manifest | None = None) -> Container:
        spec = spec or self.main
        mounts = [
            Mount(self.volumes[mount["name"]], mount["mountPath"], mount.get("readOnly", False))
            for mount in spec["volumeMounts"]
        ]
        values = {variable["name"]: self.value(variable) for variable in spec.get("env", [])}
        environment = {name: value for name, value in values.items() if value is not None}
        return Container(self.network, self.interface, self.program, mounts, spec["workingDir"], environment)

    def agora(self, words: str, stdin: str = "") -> str:
        return self.container().agora(words, stdin)

    def launch(self, spec: Manifest) -> tuple[Container, subprocess.Popen[bytes]]:
        container = self.container(spec)

        def expand(reference: re.Match[str]) -> str:
            return container.environment.get(reference[1], reference[0])

        command = [re.sub(r"\$\((\w+)\)", expand, word) for word in spec["command"]]
        self.process = container.start(command, self.log)
        return container, self.process

    def start(self) -> subprocess.Popen[bytes]:
        for spec in self.spec.get("initContainers", []):
            assert self.launch(spec)[1].wait(timeout=30) == 0, self.log.read_text()
        return self.launch(self.main)[1]

    def stop(self) -> None:
        assert self.process
        self.process.terminate()
        assert self.process.wait(timeout=30) == 0, f"{self.name} did not stop gracefully"

    def kill(self) -> None:
        if process := self.process:
            self.process = None
            kill(process)

    def address(self, port: str) -> str:
        ports = {entry["name"]: entry["containerPort"] for entry in self.main["ports"]}
        return f"{self.interface.ip}:{ports[port]}"

    def passes(self, kind: str) -> bool:
        """Whether it passes its startup, liveness or readiness probe."""
        probe = self.main[f"{kind}Probe"]["httpGet"]
        try:
            get(f"http://{self.address(probe['port'])}{probe['path']}")
        except OSError:
            return False
        return True

    def wait_ready(self) -> None:
        until(f"{self.name} is ready", lambda: all(map(self.passes, ("startup", "liveness", "readiness"))))
