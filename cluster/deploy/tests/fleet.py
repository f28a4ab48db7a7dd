"""A cluster installed by the manual's systemd recipe, and the machine from which it is operated."""

import json
import tomllib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from harness import DEPLOY, Manifest, documented, run, until
from load import Load
from machine import Machine
from network import Container, Interface, Mount, Network

GROUPS = ("customer", "product", "financial")
FRONTENDS = ("seller", "buyer")
TLS = "/etc/agora/tls"
INIT = f"agora init --host db1 --host db2 --host db3 --data /var/lib/agora --tls {TLS} --shop > cluster.toml"


@dataclass
class Process:
    name: str
    role: str
    address: str

    @property
    def host(self) -> str:
        return self.address.rpartition(":")[0]

    @property
    def data(self) -> str:
        return f"/var/lib/agora/{self.name}"


class Fleet:
    def __init__(self, network: Network, program: Path, flags: str = "--shop") -> None:
        """`flags` replace the manual's `--shop`, which older programs lack."""
        self.network, self.program = network, program
        self.machines: dict[str, Machine] = {}
        self.desk = Machine(network, "desk")
        self.desk.install_program(program)
        self.desk.shell(documented(INIT).replace("--shop", flags))
        self.file = self.desk.path("/root/cluster.toml")
        # No payment is declined, so that any error is a failure.
        self.file.write_text(self.file.read_text().replace("approval_rate = 0.9\n", ""))
        self.edit("[financial]\n", "[financial]\napproval_rate = 1.0\n")
        for host in ("db1", "db2", "db3"):
            self.boot(host)
        for process in self.processes():
            self.install(process)
        self.wait_healthy()

    def edit(self, old: str, new: str) -> None:
        assert old in self.file.read_text(), old
        self.file.write_text(self.file.read_text().replace(old, new))

    def settings(self) -> Manifest:
        return tomllib.loads(self.file.read_text())

    def processes(self, *roles: str) -> list[Process]:
        file = self.settings()
        file["financial"] = [file["financial"], *file["financial"].get("members", [])]
        roles = roles or (*GROUPS, *FRONTENDS)
        return [Process(it["name"], role, it["address"]) for role in roles for it in file[role]]

    def at(self, address: str) -> Process | None:
        return next((it for it in self.processes() if it.address == address), None)

    def boot(self, host: str) -> Machine:
        machine = self.machines[host] = Machine(self.network, host)
        machine.install_program(self.program)
        run("cp", DEPLOY / "systemd/agora@.service", machine.path("/etc/systemd/system"))
        self.distribute(host)
        return machine

    def distribute(self, *hosts: str) -> None:
        for host in hosts or self.machines:
            self.desk.send("/root/cluster.toml", self.machines[host], "/etc/agora/cluster.toml")
            self.desk.send(f"{TLS}/ca.pem", self.machines[host])

    def send_certificate(self, process: Process) -> None:
        for suffix in ("key", "pem"):
            self.desk.send(f"{TLS}/{process.name}.{suffix}", self.machines[process.host])

    def install(self, process: Process) -> None:
        self.send_certificate(process)
        for line in (
            "useradd --system agora-product-1",
            f"chown agora-product-1 {TLS}/product-1.key",
            "systemctl enable --now agora@product-1",
        ):
            self.machines[process.host].typed(line, **{"product-1": process.name})

    def systemctl(self, verb: str, *processes: Process) -> None:
        for process in processes:
            self.machines[process.host].typed(f"systemctl {verb} agora@NAME", NAME=process.name)

    def operate(self, line: str, **placeholders: str) -> str:
        """Runs a command of the manual without a launcher."""
        return self.desk.shell(f"{documented(line, **placeholders)} --config cluster.toml")

    def start_when_listed(self, address: str, command: Callable[[], str]) -> Process:
        """Starts the node for which a command waits."""
        with ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(command)

            def is_certified() -> bool:
                process = self.at(address)
                return process is not None and self.desk.path(f"{TLS}/{process.name}.pem").exists()

            until(f"{address} is listed", lambda: waiting.done() or is_certified())
            process = self.at(address)
            assert process, waiting.result()
            self.distribute(process.host)
            self.install(process)
            waiting.result()
        return process

    def wait_healthy(self) -> None:
        until("the cluster is healthy", lambda: self.desk.typed("agora health --config cluster.toml"))

    def status(self) -> Manifest:
        return dict(json.loads(self.desk.shell("agora status --json --config cluster.toml")))

    def voters(self, group: str) -> int:
        return len(next(it["voters"] for it in self.status()["processes"] if it["role"] == group))

    def audit(self) -> str:
        return self.desk.shell("agora audit --json --config cluster.toml")

    def start_load(self) -> Load:
        interface = Interface(self.network, "client")
        home = self.network.directory(f"client-{interface.ip}")
        run("cp", self.desk.path(f"{TLS}/ca.pem"), home)
        client = Container(self.network, interface, self.network.program, [Mount(home, "/tmp")])
        urls = {role: [f"https://{it.address}" for it in self.processes(role)] for role in FRONTENDS}
        return Load(client, urls, "/tmp/ca.pem")

    def close(self) -> None:
        for machine in (self.desk, *self.machines.values()):
            machine.power_off()
