#!/usr/bin/env python3
"""Runs the manual's runbooks on three machines under systemd, with TLS and while buyers buy. Needs root."""

import argparse
import os
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

import machine
from fleet import FRONTENDS, GROUPS, TLS, Fleet, Process
from harness import isolated, refused, until
from load import Load, check_audit
from network import Network


def certify(fleet: Fleet, process: Process, host: str) -> None:
    role = "frontend" if process.role in FRONTENDS else process.role
    line = "agora cert NAME --role ROLE --host HOST --tls DIR"
    fleet.desk.typed(line, NAME=process.name, ROLE=role, HOST=host, DIR=TLS)


def add_node(fleet: Fleet, group: str, address: str) -> Process:
    line, words = "agora add-node GROUP --address HOST:PORT", {"GROUP": group, "HOST:PORT": address}
    return fleet.start_when_listed(address, lambda: fleet.operate(line, **words))


def diagnose(fleet: Fleet, load: Load) -> None:
    for process in fleet.processes():
        port = fleet.settings()["metrics"][process.name].rpartition(":")[2]
        assert "agora_" in fleet.machines[process.host].shell(f"curl -fsS http://127.0.0.1:{port}/metrics")
    process = fleet.processes("product")[0]
    fleet.systemctl("stop", process)
    assert f"check {process.name}" in fleet.operate("agora status")
    assert "INFO" in fleet.machines[process.host].typed("journalctl -u agora@NAME", NAME=process.name)
    fleet.systemctl("restart", process)
    fleet.wait_healthy()
    fleet.operate("agora status --verify")
    load.survived("metrics on each machine; a stopped node was found and restarted")


def replace_disks(fleet: Fleet, load: Load) -> None:
    for process in (fleet.processes(group)[0] for group in GROUPS):
        fleet.systemctl("stop", process)
        fleet.machines[process.host].shell(f"mv {process.data} {process.data}.corrupt")
        fleet.systemctl("restart", process)
    load.survived("the first node of each group started on an empty directory")


def lose(fleet: Fleet, load: Load, host: str) -> list[Process]:
    fleet.machines.pop(host).destroy()
    load.survived(f"{host} was destroyed with its disk")
    assert fleet.status()["health"] == "degraded"
    fleet.operate("agora backup shop.bak", shop=f"without-{host}")
    fleet.operate("agora audit")
    lost = [it for it in fleet.processes() if it.host == host]
    for process in lost:
        fleet.desk.typed("agora cert --revoke NAME --tls DIR", NAME=process.name, DIR=TLS)
    fleet.distribute()
    return lost


def replace_each_machine(fleet: Fleet, load: Load) -> None:
    for host in list(fleet.machines):
        lost = lose(fleet, load, host)
        fleet.boot(host)
        for process in lost:
            certify(fleet, process, host)
            fleet.install(process)
        # The next one is lost as soon as the runbook ends.
        fleet.wait_healthy()
    load.survived("every machine has been replaced")


def move(fleet: Fleet, process: Process, host: str) -> None:
    moved = Process(process.name, process.role, process.address.replace(process.host, host))
    line = "agora replace-node NAME --address HOST:PORT"
    words = {"NAME": process.name, "HOST:PORT": moved.address}
    if process.role in ("product", "financial"):
        fleet.start_when_listed(moved.address, lambda: fleet.operate(line, **words))
        return
    if process.role == "customer":
        fleet.operate(line, **words)
    else:
        certify(fleet, process, host)
        fleet.edit(process.address, moved.address)
    fleet.distribute(host)
    fleet.install(moved)
    until(
        f"{moved.name} is ready",
        lambda: any(it["ready"] for it in fleet.status()["processes"] if it["name"] == moved.name),
    )


def move_to_a_new_host(fleet: Fleet, load: Load) -> None:
    fleet.desk.shell("rm -f without-*.bak")
    lost = lose(fleet, load, "db1")
    fleet.boot("db4")
    for process in lost:
        move(fleet, process, "db4")
    fleet.wait_healthy()
    load.survived("db4 took over from db1")
    # Its peers and frontends must now use db4, of which their file knows nothing.
    fleet.machines["db2"].interface.drop_packets()
    load.survived("db2 was cut off")
    fleet.machines["db2"].interface.heal()
    fleet.wait_healthy()
    fleet.systemctl("restart", *(it for it in fleet.processes() if it.host == "db3"))
    fleet.wait_healthy()
    fleet.distribute()
    load.survived("db3 restarted with a stale cluster file")


def resize(fleet: Fleet, load: Load) -> None:
    for port, group in enumerate(GROUPS, 7501):
        voters = fleet.voters(group)
        old = next(it for it in fleet.processes(group) if it.host == "db3")
        add_node(fleet, group, f"db3:{port}")
        fleet.wait_healthy()
        assert fleet.voters(group) == voters + 1
        fleet.operate("agora remove-node NAME", NAME=old.name)
        fleet.systemctl("disable --now", old)
        fleet.distribute()
        fleet.wait_healthy()
        assert fleet.voters(group) == voters
        load.survived(f"a {group} node was added, and {old.name} removed")


def renew_keys(fleet: Fleet, load: Load) -> None:
    fleet.desk.typed("agora cert --renew-all --tls DIR", DIR=TLS)
    for process in fleet.processes():
        fleet.send_certificate(process)
    fleet.operate("agora rotate-jwt-key")
    fleet.operate("agora rotate-jwt-key --overlap 0s")
    load.survived("the certificates were renewed, and the JWT key rotated")


def recover_each_group(fleet: Fleet, load: Load) -> None:
    for group in GROUPS:
        bought, nodes = load.finish(), fleet.processes(group)
        # Equal replicas, so that the survivor lacks nothing.
        fleet.operate("agora status --verify")
        fleet.systemctl("stop", *nodes)
        survivor, into = fleet.machines[nodes[-1].host], f"/var/lib/agora/recovered-{group}"
        line = "agora recover STORE --into DIR --config FILE"
        printed = survivor.typed(line, STORE=group, DIR=into, FILE="/etc/agora/cluster.toml")
        for node in nodes:
            if (own := fleet.machines[node.host]) is not survivor:
                survivor.send(f"{into}/{node.name}", own)
            own.shell(next(it for it in printed.splitlines() if it.endswith(f" {node.data}")))
        fleet.systemctl("restart", *nodes)
        fleet.wait_healthy()
        check_audit(fleet.audit(), bought)
        load.resume()
        load.survived(f"the {group} group was recovered from {nodes[-1].name}")


def rebuild_the_ledger(fleet: Fleet, load: Load) -> None:
    bought, members = load.finish(), fleet.processes("financial")
    fleet.systemctl("stop", *members)
    for member in members:
        fleet.machines[member.host].shell(f"rm -r {member.data}")
    fleet.systemctl("restart", *members)
    until(
        "the remedy is named", lambda: "recover financial" in " ".join(fleet.operate("agora status").split())
    )
    with refused("UNAVAILABLE"):
        fleet.operate("agora health")
    assert f"Rebuilt {bought} charges" in fleet.operate("agora recover financial")
    check_audit(fleet.audit(), bought)
    load.resume()
    load.survived("a ledger that had lost every disk was rebuilt")


def restore(fleet: Fleet, load: Load) -> None:
    bought = load.finish()
    fleet.operate("agora backup shop.bak")
    fleet.operate("agora restore shop.bak --data restored")
    fleet.systemctl("stop", *fleet.processes(*FRONTENDS, *GROUPS))
    for node in fleet.processes(*GROUPS):
        fleet.machines[node.host].shell(f"rm -r {node.data}")
        fleet.desk.send(f"/root/restored/{node.name}", fleet.machines[node.host], node.data)
    fleet.systemctl("restart", *fleet.processes())
    fleet.wait_healthy()
    check_audit(fleet.audit(), bought)
    load.resume()
    load.survived("a backup was restored onto the machines")


def upgrade(fleet: Fleet, load: Load) -> None:
    fleet.operate("agora backup shop.bak")
    fleet.program = fleet.network.program
    for each in (fleet.desk, *fleet.machines.values()):
        each.install_program(fleet.program)
    for process in fleet.processes("customer", "product", "financial", *FRONTENDS):
        fleet.systemctl("restart", process)
        fleet.wait_healthy()
    load.survived("upgraded, one process at a time")


def move_a_ledger_of_one(fleet: Fleet, load: Load) -> None:
    (old,) = fleet.processes("financial")
    load.finish()
    certify(fleet, old, "db2")
    fleet.systemctl("disable --now", old)
    fleet.machines[old.host].send(old.data, fleet.machines["db2"])
    fleet.edit(old.address, old.address.replace(old.host, "db2"))
    fleet.distribute()
    fleet.install(*fleet.processes("financial"))
    for frontend in fleet.processes(*FRONTENDS):
        fleet.systemctl("restart", frontend)
        fleet.wait_healthy()
    load.resume()
    load.survived("a ledger of one moved to db2")


def grow_the_ledger(fleet: Fleet, load: Load) -> None:
    addresses = ("db1:8001", "db3:8002")

    def knows_both(frontend: Process) -> bool:
        log = fleet.machines[frontend.host].typed("journalctl -u agora@NAME", NAME=frontend.name)
        added = "".join(line for line in log.splitlines() if "a member was added" in line)
        return all(address in added for address in addresses)

    for address in addresses:
        add_node(fleet, "financial", address)
    fleet.wait_healthy()
    assert fleet.voters("financial") == 3
    # The frontends started with a file that lists only the member on this machine.
    until("the frontends know both", lambda: all(map(knows_both, fleet.processes(*FRONTENDS))))
    fleet.machines["db2"].interface.drop_packets()
    load.survived("the ledger grew to three members, and did without its first")
    fleet.machines["db2"].interface.heal()


STEPS = {
    "diagnose": diagnose,
    "disks": replace_disks,
    "machines": replace_each_machine,
    "move": move_to_a_new_host,
    "resize": resize,
    "keys": renew_keys,
    "recover": recover_each_group,
    "rebuild": rebuild_the_ledger,
    "restore": restore,
}


def scenario(fleet: Fleet, steps: Sequence[Callable[[Fleet, Load], None]]) -> None:
    with closing(fleet), closing(fleet.start_load()) as load:
        load.survived("installed")
        for step in steps:
            step(fleet, load)
            fleet.wait_healthy()
        bought = load.finish()
        check_audit(fleet.audit(), bought)
        print(fleet.operate("agora status --verify"))
        print(f"passed: {bought} purchases, no client error, and the audit is clean", flush=True)


def main() -> None:
    parser, names = argparse.ArgumentParser(description=__doc__), [*STEPS, "upgrade"]
    parser.add_argument("--previous", type=Path, help="the `agora` to upgrade from [default: the same]")
    parser.add_argument("--only", action="append", choices=names, help="run this step; may repeat")
    arguments = parser.parse_args()
    previous, chosen = arguments.previous, arguments.only or names
    if previous and not os.access(previous, os.X_OK):
        parser.error(f"{previous} is not a program")
    with isolated(*machine.TOOLS, "curl") as (work, cleanup):
        network = Network(work, cleanup)
        if steps := [step for name, step in STEPS.items() if name in chosen]:
            scenario(Fleet(network, network.program), steps)
        if "upgrade" in chosen:
            fleet = Fleet(network, previous or network.program, "--financial 1")
            scenario(fleet, [upgrade, move_a_ledger_of_one, grow_the_ledger])


if __name__ == "__main__":
    main()
