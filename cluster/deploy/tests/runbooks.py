#!/usr/bin/env python3
"""Runs the manual's runbooks on three machines under systemd, with TLS and while buyers buy. Needs root."""

import argparse
import csv
import json
import os
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

import machine
from fleet import FRONTENDS, GROUPS, TLS, Fleet, Process
from harness import DEPLOY, documented, isolated, refused, run, until
from load import Load, check_audit
from network import Network

BACKUPS = "/var/lib/agora-backups"
CATALOG = """Title,Price,Stock,Category,SKU,Description,Tags
Mug,8.50,10,Kitchen,0017,"For ""tea"", 0,3 l","clay, blue"
Vase,24.90,5,Kitchen,V-1,Tall,glass
Bowl,4.00,7,Kitchen,B-1,,
"""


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


def back_up_nightly(fleet: Fleet, load: Load) -> str:
    """Returns the backup that the timer took."""
    desk = fleet.desk
    run("cp", *DEPLOY.glob("systemd/agora-backup.*"), desk.path("/etc/systemd/system"))
    desk.shell("cp cluster.toml /etc/agora")
    desk.typed("useradd --system agora-admin")
    desk.typed(f"chown agora-admin {TLS}/admin.key")
    desk.typed("systemctl enable --now agora-backup.timer")
    desk.typed("systemctl start agora-backup")
    assert "03:00:00" in desk.shell("systemctl show agora-backup.timer --property NextElapseUSecRealtime")

    def files() -> list[Path]:
        return sorted(desk.path(BACKUPS).glob("*.bak"))

    *_, first = files()
    old = [first.with_name(f"agora-202001{day:02}T030000Z.bak") for day in range(1, 14)]
    for path in (*old, first.with_name("by-hand.bak")):
        run("cp", "-p", first, path)
    load.survived("the backup service ran")
    # In place of a night.
    drop_in = desk.path("/etc/systemd/system/agora-backup.timer.d/soon.conf")
    drop_in.parent.mkdir()
    drop_in.write_text("[Timer]\nOnActiveSec=1\nAccuracySec=1\n")
    desk.shell("systemctl daemon-reload; systemctl restart agora-backup.timer")
    until("the timer's backup has replaced the oldest", lambda: files()[:-2] == [*old[1:], first])
    *_, latest, by_hand = files()
    assert by_hand.name == "by-hand.bak"
    assert desk.shell(f"stat -c %a {BACKUPS} {BACKUPS}/{latest.name}").split() == ["700", "600"]
    desk.shell("systemctl disable --now agora-backup.timer")
    load.survived("the timer took a backup, and kept 14")
    return f"{BACKUPS}/{latest.name}"


def sell(fleet: Fleet, seller: str, line: str) -> str:
    servers = ",".join(f"https://{it.address}" for it in fleet.processes("seller"))
    settings = f"AGORA_SELLER_SERVERS={servers} AGORA_SELLER_SESSION=/root/{seller}/session"
    return fleet.desk.shell(f"{settings} AGORA_CA_CERT={TLS}/ca.pem AGORA_PASSWORD=testing1 {line} 2>&1")


def table(fleet: Fleet, name: str) -> list[dict[str, str]]:
    text = fleet.desk.shell(f"agora export {name} --format raw-csv --config cluster.toml")
    return list(csv.DictReader(text.splitlines(keepends=True)))


def undo_an_import(fleet: Fleet, load: Load) -> None:
    def items() -> dict[str, dict[str, str]]:
        return {it["item_id"]: it for it in table(fleet, "items")}

    def update(seller: str, rows: str) -> None:
        fleet.desk.path("/root/update.csv").write_text(rows)
        sell(fleet, seller, "agora seller import update.csv --update")

    sell(fleet, "other", "agora seller create-account other")
    for seller in ("seller", "other"):
        sell(fleet, seller, f"agora seller login {seller}")
        update(seller, CATALOG)
    backup = back_up_nightly(fleet, load)
    # A buyer's purchase fails if a price changes under it.
    load.finish()
    last_night = items()
    update("seller", "item_id,price\n1-1,0.01\n")
    update("seller", "sku,price,description,tags\n0017,0.09,Wrong,\nV-1,0.25,,wrong\n")
    update("seller", "sku,title,price,stock,status\nB-1,Bowl,4.00,7,draft\nJ-1,Jug,3.00,2,active\n")
    update("other", "sku,price\nV-1,30.00\n")
    load.resume()
    load.survived("buyers bought at the wrong price")
    load.finish()
    wrong, orders = items(), table(fleet, "purchases")
    (added,), (removed,) = wrong.keys() - last_night.keys(), last_night.keys() - wrong.keys()
    assert sum(wrong[it] != last_night[it] for it in wrong.keys() - {added}) == 4
    assert wrong["1-1"]["quantity"] != last_night["1-1"]["quantity"]

    words = {"DIR/agora-TIME.bak": backup}
    fleet.desk.typed("agora restore DIR/agora-TIME.bak --check", **words)
    fleet.desk.typed("agora export items --from DIR/agora-TIME.bak > items.csv", **words)
    undo = "agora seller import items.csv --update --stock keep --skip-invalid"
    plan = sell(fleet, "seller", documented(f"{undo} --dry-run"))
    assert all(value in plan for value in ("0.25", "24.90", "Wrong")) and items() == wrong, plan
    sell(fleet, "seller", documented(undo))
    seller_id = wrong["1-1"]["seller_id"]
    expected = wrong | {
        key: {**item, "quantity": wrong[key]["quantity"]}
        for key, item in last_night.items()
        if item["seller_id"] == seller_id and key != removed
    }
    assert items() == expected, (items(), expected)
    assert table(fleet, "purchases") == orders
    refund_an_order(fleet, orders)
    load.resume()
    load.survived("a bad import was undone, and an order at its price refunded")


def refund_an_order(fleet: Fleet, orders: list[dict[str, str]]) -> None:
    account = fleet.operate("agora account buyer USERNAME", USERNAME="buyer0")
    purchase = next(
        it["purchase_id"] for it in orders if it["purchase_id"] in account and it["price"] == "0.01"
    )
    assert "0.01" in fleet.operate("agora order PURCHASE_ID", PURCHASE_ID=purchase)
    fleet.operate("agora refund PURCHASE_ID", PURCHASE_ID=f"{purchase} --yes")
    assert json.loads(fleet.audit())["refunds"] == 1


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
    "import": undo_an_import,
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
