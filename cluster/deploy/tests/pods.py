"""Runs rendered pod specs without Kubernetes: each in its own network namespace and root directory."""

import base64
import itertools
import os
import subprocess
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

Manifest = dict[str, Any]

# The mounts are private and end with the process.
ENTER = """root=$1 program=$2 user=$3; shift 3
mount --bind -o ro /usr "$root/usr"
mount --bind -o ro "$program" "$root/opt/agora"
mount -t proc proc "$root/proc"
exec chroot --userspec="$user" "$root" "$@"
"""


def run(*command: str | Path, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=300, check=False)
    if done.returncode:
        raise RuntimeError(f"{command[-8:]} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def get(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=5) as response:
        return str(response.read(), "utf-8")


def until(what: str, check: Callable[[], object]) -> None:
    deadline, failure = time.monotonic() + 120, None
    while time.monotonic() < deadline:
        try:
            if check():
                return
        except (OSError, RuntimeError) as error:
            failure = error
        time.sleep(0.25)
    raise TimeoutError(what) from failure


class Network:
    """A bridge in this process's namespace, and hosts files in place of DNS."""

    def __init__(self, work: Path, program: Path, cleanup: ExitStack) -> None:
        self.work, self.program, self.cleanup = work, program, cleanup
        self.numbers = itertools.count(2)
        self.names: dict[str, str] = {}
        setup = "link set lo up\nlink add hub up type bridge\naddress add 192.0.2.1/24 dev hub\n"
        run("ip", "-batch", "-", stdin=setup)

    def attach(self, host: str) -> tuple[str, str]:
        """Creates a namespace with a new IP address, points the name at it, and returns both."""
        number = next(self.numbers)
        namespace, ip, link = f"agora-{os.getpid()}-{number}", f"192.0.2.{number}", f"pod{number}"
        run("ip", "netns", "add", namespace)
        self.cleanup.callback(run, "ip", "netns", "delete", namespace)
        run("ip", *f"link add {link} up master hub type veth peer name eth0 netns {namespace}".split())
        setup = f"link set lo up\nlink set eth0 up\naddress add {ip}/24 dev eth0\n"
        run("ip", "-n", namespace, "-batch", "-", stdin=setup)
        self.names[host] = ip
        for etc in self.work.glob("*/etc"):
            (etc / "hosts.new").write_text("".join(f"{at} {name}\n" for name, at in self.names.items()))
            (etc / "hosts.new").replace(etc / "hosts")
        return namespace, ip


class Pod:
    def __init__(self, network: Network, host: str, spec: Manifest, objects: dict[str, Manifest]) -> None:
        self.network, self.host, self.name, self.spec = network, host, host.split(".")[0], spec
        self.container, self.root = spec["containers"][0], network.work / self.name
        self.user = spec["securityContext"]["runAsUser"], spec["securityContext"]["runAsGroup"]
        self.process: subprocess.Popen[bytes] | None = None
        for directory in ("etc", "opt", "proc", "usr"):
            (self.root / directory).mkdir(parents=True)
        for directory in ("bin", "lib", "lib64"):
            (self.root / directory).symlink_to(f"usr/{directory}")
        (self.root / "opt/agora").touch()
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        self.mount(objects)
        self.move()
        network.cleanup.callback(self.kill)

    def mount(self, objects: dict[str, Manifest]) -> None:
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            path, volume = self.root / mount["mountPath"].lstrip("/"), volumes.get(mount["name"], {})
            path.mkdir(parents=True, exist_ok=True)
            if "configMap" in volume:
                for name, text in objects[f"ConfigMap/{volume['configMap']['name']}"]["data"].items():
                    (path / name).write_text(text)
            elif "secret" in volume:
                for name, text in objects[f"Secret/{volume['secret']['secretName']}"]["data"].items():
                    (path / name).write_bytes(base64.b64decode(text))
            else:
                os.chown(path, *self.user)

    def move(self) -> None:
        self.namespace, self.ip = self.network.attach(self.host)

    def inside(self, command: list[str]) -> list[str]:
        enter = ["ip", "netns", "exec", self.namespace, "unshare", "--mount", "sh", "-ec", ENTER, "sh"]
        enter += [str(self.root), str(self.network.program), ":".join(map(str, self.user))]
        enter += ["env", "-i", "-C", self.container["workingDir"], "PATH=/opt:/usr/bin"]
        return enter + [word.replace("$(POD_NAME)", self.name) for word in command]

    def agora(self, words: str, stdin: str = "") -> str:
        return run(*self.inside(["agora", *words.split()]), stdin=stdin)

    def start(self) -> None:
        with (self.network.work / f"{self.name}.log").open("a") as log:
            self.process = subprocess.Popen(self.inside(self.container["command"]), stdout=log, stderr=log)

    def stop(self) -> None:
        assert self.process
        self.process.terminate()
        assert self.process.wait(timeout=30) == 0, f"{self.name} did not stop gracefully"

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def address(self, port: str) -> str:
        ports = {entry["name"]: entry["containerPort"] for entry in self.container["ports"]}
        return f"{self.ip}:{ports[port]}"

    def wait_ready(self) -> None:
        probes = [self.container[f"{kind}Probe"]["httpGet"] for kind in ("startup", "liveness", "readiness")]
        urls = [f"http://{self.address(probe['port'])}{probe['path']}" for probe in probes]
        until(f"{self.name} passes its probes", lambda: all(map(get, urls)))

    def drop_packets(self) -> None:
        rules = "add table inet cut\n"
        for hook in ("input", "output"):
            rules += f"add chain inet cut {hook} {{ type filter hook {hook} priority 0; policy drop; }}\n"
        run("ip", "netns", "exec", self.namespace, "nft", "-f", "-", stdin=rules)

    def heal(self) -> None:
        run("ip", "netns", "exec", self.namespace, "nft", "delete", "table", "inet", "cut")
