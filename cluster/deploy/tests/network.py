"""Machines and containers on one host: each has a network namespace and its own mounts."""

import itertools
import os
import shlex
import signal
import subprocess
import threading
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

from harness import run

GATEWAY = "198.18.0.1"
USER = 10001


class Network:
    """A bridge in this process's namespace, and a root directory whose hosts file stands in for DNS."""

    def __init__(self, work: Path, cleanup: ExitStack) -> None:
        self.work, self.cleanup, self.root, self.program = work, cleanup, work / "root", work / "bin/agora"
        self.numbers, self.lock = itertools.count(2), threading.Lock()
        self.names = {"localhost": "127.0.0.1"}
        for directory in ("dev", "etc", "opt", "proc", "usr"):
            (self.root / directory).mkdir(parents=True)
        for directory in ("bin", "lib", "lib64"):
            (self.root / directory).symlink_to(f"usr/{directory}")
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        # Without an address of its own, a bridge would take one from its changing ports.
        setup = "link set lo up\nlink add hub up address 02:00:00:00:00:01 type bridge\n"
        run("ip", "-batch", "-", stdin=f"{setup}address add {GATEWAY}/16 dev hub\n")

    def name(self, host: str, ip: str) -> None:
        with self.lock:
            self.names[host] = ip
            new = self.root / "etc/hosts.new"
            new.write_text("".join(f"{at} {name}\n" for name, at in self.names.items()))
            new.replace(self.root / "etc/hosts")

    def directory(self, name: str) -> Path:
        """A directory that containers may write."""
        path = self.work / "volumes" / name
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, USER, USER)
        return path


class Interface:
    """A network namespace with a new IP address, at which `host` now points."""

    def __init__(self, network: Network, host: str) -> None:
        number = next(network.numbers)
        self.namespace, self.ip = f"agora-{os.getpid()}-{number}", f"198.18.{number // 250}.{number % 250}"
        run("ip", "netns", "add", self.namespace)
        network.cleanup.callback(run, "ip", "netns", "delete", self.namespace)
        veth = f"link add port{number} up master hub type veth peer name eth0 netns {self.namespace}"
        run("ip", *veth.split())
        setup = f"link set lo up\nlink set eth0 up\naddress add {self.ip}/16 dev eth0\n"
        run("ip", "-n", self.namespace, "-batch", "-", stdin=setup)
        network.name(host, self.ip)

    def drop_packets(self, except_port: int | None = None) -> None:
        rules = "add table inet cut\n"
        for hook, port in (("input", "dport"), ("output", "sport")):
            rules += f"add chain inet cut {hook} {{ type filter hook {hook} priority 0; policy drop; }}\n"
            if except_port:
                rules += f"add rule inet cut {hook} tcp {port} {except_port} accept\n"
        run("ip", "netns", "exec", self.namespace, "nft", "-f", "-", stdin=rules)

    def heal(self) -> None:
        run("ip", "netns", "exec", self.namespace, "nft", "delete", "table", "inet", "cut")


@dataclass
class Mount:
    source: Path
    target: str
    read_only: bool = False


@dataclass
class Container:
    """Runs commands as an unprivileged user, with this machine's /usr and `program` as `agora`."""

    network: Network
    interface: Interface
    program: Path
    mounts: list[Mount]
    directory: str = "/"
    environment: dict[str, str] = field(default_factory=dict)

    def inside(self, command: Iterable[str]) -> list[str]:
        root = self.network.root
        system = [Mount(Path("/usr"), "/usr", read_only=True), Mount(Path("/dev/null"), "/dev/null")]
        # The mounts are private and end with the process.
        steps = [["mount", "-t", "proc", "proc", f"{root}/proc"]]
        for mount in (*system, Mount(self.program, "/opt/agora", read_only=True), *self.mounts):
            target = root / mount.target.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            if mount.source.is_dir():
                target.mkdir(exist_ok=True)
            elif not target.exists():
                target.touch()
            mode = "ro" if mount.read_only else "rw"
            steps.append(["mount", "--bind", "-o", mode, str(mount.source), str(target)])
        script = "\n".join([*map(shlex.join, steps), 'exec "$@"'])
        enter = ["ip", "netns", "exec", self.interface.namespace, "unshare", "--mount", "sh", "-ec", script]
        enter += ["sh", "chroot", f"--userspec={USER}:{USER}", str(root), "env", "-i", "-C", self.directory]
        return [*enter, "PATH=/opt:/usr/bin", *map("=".join, self.environment.items()), *command]

    def agora(self, words: str, stdin: str = "") -> str:
        return run(*self.inside(["agora", *words.split()]), stdin=stdin)

    def start(self, command: Iterable[str], log: Path) -> subprocess.Popen[bytes]:
        with log.open("a") as file:
            inside = self.inside(command)
            return subprocess.Popen(
                inside, stdin=subprocess.DEVNULL, stdout=file, stderr=file, process_group=0
            )


def kill(process: subprocess.Popen[bytes]) -> None:
    """Ends a started process with its children."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
