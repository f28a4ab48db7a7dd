"""A machine that boots systemd, with a network namespace, a disk of its own and this machine's /usr."""

import os
import shutil
import signal
import subprocess
import uuid
from pathlib import Path

from harness import documented, run, until
from network import Interface, Network

TOOLS = ("findmnt", "nsenter", "pgrep", "systemd-nspawn", "useradd")


def own_cgroups() -> list[Path]:
    """This process's cgroup in each hierarchy that systemd manages."""
    kinds = {"": ["--types=cgroup2"], "name=systemd": ["--types=cgroup", "--options=name=systemd"]}
    entries = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    find = ("findmnt", "--first-only", "--noheadings", "--output=TARGET")
    return [Path(run(*find, *kinds[kind]).strip() + path) for _, kind, path in entries if kind in kinds]


class Machine:
    def __init__(self, network: Network, host: str) -> None:
        self.host, self.interface = host, Interface(network, host)
        self.root = network.work / f"{host}-{self.interface.ip}"
        self.format_disk()
        self.cgroups = [parent / self.interface.namespace for parent in own_cgroups()]
        enter = "".join(f"mkdir '{path}'; echo $$ > '{path}/cgroup.procs'; " for path in self.cgroups)
        boot = [
            *("systemd-nspawn", "--boot", "--quiet", "--register=no", "--keep-unit", "--console=pipe"),
            *("--link-journal=no", "--resolv-conf=off", "--timezone=off", f"--hostname={host}"),
            f"--machine={self.interface.namespace}",
            f"--network-namespace-path=/run/netns/{self.interface.namespace}",
            f"--directory={self.root}",
            *("--bind-ro=/usr", f"--bind={self.root}/local:/usr/local", f"--bind-ro={network.root}/etc:/dns"),
        ]
        command = ["sh", "-ec", f'{enter}exec "$@"', "sh", *boot]
        with open(f"{self.root}.log", "w") as log:
            self.nspawn = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=log, process_group=0)
        network.cleanup.callback(self.power_off)
        until(f"{host} has booted", lambda: self.shell("systemctl is-active multi-user.target"))

    def format_disk(self) -> None:
        for directory in (
            "etc/agora/tls",
            "etc/systemd/system",
            "local/bin",
            "root",
            "usr",
            "var/log/journal",
        ):
            (self.root / directory).mkdir(parents=True)
        for directory in ("bin", "sbin", "lib", "lib64"):
            (self.root / directory).symlink_to(f"usr/{directory}")
        etc = self.root / "etc"
        (etc / "hosts").symlink_to("/dns/hosts")
        (etc / "nsswitch.conf").write_text("hosts: files\n")
        (etc / "passwd").write_text("root:x:0:0::/root:/bin/sh\n")
        (etc / "group").write_text("root:x:0:\n")
        # Without an id this would be a first boot, which enables every unit in /usr.
        (etc / "machine-id").write_text(f"{uuid.uuid4().hex}\n")
        for name in ("os-release", "login.defs"):
            shutil.copy(f"/etc/{name}", etc)

    def init(self) -> str:
        return run("pgrep", "--exact", f"--parent={self.nspawn.pid}", "systemd").strip()

    def shell(self, line: str) -> str:
        """Runs as root, in /root."""
        enter = ["nsenter", "--all", f"--target={self.init()}", "env", "-i", "-C", "/root"]
        return run(*enter, "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "bash", "-euo", "pipefail", "-c", line)

    def typed(self, line: str, **placeholders: str) -> str:
        """Runs a line of the manual."""
        return self.shell(documented(line, **placeholders))

    def path(self, inside: str) -> Path:
        return self.root / inside.lstrip("/")

    def install_program(self, program: Path) -> None:
        self.path("local/bin/agora").unlink(missing_ok=True)
        shutil.copy(program, self.path("local/bin/agora"))

    def send(self, source: str, other: "Machine", target: str | None = None) -> None:
        """Like scp: an existing file keeps its owner, and a new one belongs to root."""
        other.path(target or source).parent.mkdir(parents=True, exist_ok=True)
        run("cp", "-RT", self.path(source), other.path(target or source))

    def power_off(self) -> None:
        if self.nspawn.poll() is None:
            os.kill(int(self.init()), signal.SIGKILL)
            self.nspawn.wait()
        for cgroup in filter(Path.exists, self.cgroups):
            run("find", cgroup, "-depth", "-type", "d", "-delete")

    def destroy(self) -> None:
        """It goes silent without closing a socket, and its data is gone."""
        self.interface.drop_packets()
        self.power_off()
        run("rm", "-rf", self.path("/var/lib/agora"), self.path("/etc/agora"))
