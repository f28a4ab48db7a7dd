#!/usr/bin/env python3
"""Runs the Helm chart's configuration and commands under load and faults. Needs root and PyYAML."""

import json
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import yaml

import monitoring
from pods import Manifest, Network, Pod, run, until

CHART = Path(__file__).resolve().parents[1] / "helm"
TOOLS = ("agora", "grpcurl", "helm", "ip", "nft", "prometheus", "promtool", "unshare")
BUYERS = 4
BATCH = 5
PURCHASE = (
    "add 1-1\nbuy --card-name Test --card-number 4111111111111111 --expiry 12/2049 --security-code 737\n"
)


class Release:
    def __init__(self, network: Network) -> None:
        self.network = network
        self.servers: dict[str, Pod] = {}
        self.apply()
        self.admin = self.pod("admin", self.objects["Deployment/agora-admin"])

    def apply(self, *flags: str) -> None:
        """Renews the certificates and starts new pods, each before later ones' names resolve."""
        text = run(CHART / "secrets.sh", "agora", "shop", self.network.work / "ca")
        text += run("helm", "template", "agora", CHART, "--namespace=shop", "--set=approvalRate=1", *flags)
        self.objects = {f"{it['kind']}/{it['metadata']['name']}": it for it in yaml.safe_load_all(text) if it}
        for pod in self.servers.values():
            pod.mount(self.objects)
        for owner in (it for it in self.objects.values() if it["kind"] == "StatefulSet"):
            service = owner["spec"]["serviceName"]
            assert self.objects[f"Service/{service}"]["spec"]["publishNotReadyAddresses"]
            for ordinal in range(owner["spec"]["replicas"]):
                if (name := f"{owner['metadata']['name']}-{ordinal}") not in self.servers:
                    self.servers[name] = self.pod(f"{name}.{service}.shop.svc.cluster.local", owner)
                    self.servers[name].start()

    def pod(self, host: str, owner: Manifest) -> Pod:
        return Pod(self.network, host, owner["spec"]["template"]["spec"], self.objects)

    def operate(self, words: str) -> str:
        return self.admin.agora(f"{words} --config cluster.toml")

    def wait_healthy(self) -> None:
        until("the cluster is healthy", lambda: self.operate("health"))

    def leader(self) -> Pod:
        processes = json.loads(self.operate("status --json"))["processes"]
        return next(self.servers[it["name"]] for it in processes if it["raft_role"] == "leader")

    def sign_up(self, role: str, user: str) -> str:
        """Returns the command line of this user's shell."""
        urls = ",".join(f"https://{pod.host}:8443" for name, pod in self.servers.items() if role in name)
        shell = (
            f"{role} shell --server {urls} --ca-cert /etc/agora/tls/ca.crt --session-file /tmp/{user}/session"
        )
        self.admin.agora(
            shell, f"create-account {user} --password testing1\nlogin {user} --password testing1\n"
        )
        return shell


class Load:
    """Buyers who purchase through the CLI. Any error fails the run."""

    def __init__(self, release: Release) -> None:
        self.admin, self.stopping, self.bought = release.admin, threading.Event(), [0] * BUYERS
        listing = "sell Lamp --category 1 --keyword lamp --price 1.00 --quantity 1000000\n"
        self.admin.agora(release.sign_up("seller", "seller"), listing)
        pool = release.network.cleanup.enter_context(ThreadPoolExecutor(BUYERS))
        release.network.cleanup.callback(self.stopping.set)
        self.buyers = [
            pool.submit(self.shop, n, release.sign_up("buyer", f"buyer{n}")) for n in range(BUYERS)
        ]

    def shop(self, number: int, shell: str) -> None:
        while not self.stopping.wait(0.1):
            self.admin.agora(shell, PURCHASE * BATCH)
            self.bought[number] += BATCH

    def survived(self, what: str) -> None:
        """Waits until every buyer has made a whole batch of new purchases."""
        for number, before in enumerate(list(self.bought)):
            while self.bought[number] <= before + BATCH:
                if self.buyers[number].done():
                    self.buyers[number].result()
                time.sleep(0.1)
        print(f"ok: {what} ({sum(self.bought)} purchases)", flush=True)

    def finish(self) -> int:
        self.stopping.set()
        for buyer in self.buyers:
            buyer.result()
        return sum(self.bought)


def lose_a_host(release: Release, load: Load) -> None:
    """A host has one pod of each replicated component, the product leader among them."""
    pods = [release.leader(), *(release.servers[f"agora-{it}-0"] for it in ("customer", "buyer", "seller"))]
    for pod in pods:
        pod.drop_packets()
    time.sleep(10)
    assert json.loads(release.operate("status --json"))["health"] == "degraded"
    load.survived(f"all packets of {', '.join(pod.name for pod in pods)} dropped")
    for pod in pods:
        pod.heal()


def change_addresses(release: Release, load: Load) -> None:
    for pod in (release.leader(), release.servers["agora-customer-1"]):
        pod.drop_packets()
        pod.kill()
        pod.move()
        pod.start()
        pod.wait_ready()
        load.survived(f"{pod.name} crashed and returned at {pod.ip}")


def restart_in_turn(release: Release, load: Load) -> None:
    for pod in release.servers.values():
        pod.stop()
        pod.drop_packets()
        pod.move()
        pod.start()
        pod.wait_ready()
        load.survived(f"{pod.name} restarted at {pod.ip}")


def scale_up_and_down(release: Release, load: Load) -> None:
    release.apply("--set=components.product.replicas=6")
    release.admin.mount(release.objects)
    release.operate("add-node product --name agora-product-5")
    release.wait_healthy()
    release.operate("remove-node agora-product-5")
    release.servers.pop("agora-product-5").stop()
    release.apply()
    release.admin.mount(release.objects)
    load.survived("certificates renewed; a product node added and removed")


def back_up(release: Release, load: Load) -> None:
    job = release.pod("backup", release.objects["CronJob/agora-backup"]["spec"]["jobTemplate"])
    run(*job.inside(job.container["command"]))
    job.agora("restore /backups/backup.bak --data /tmp/restored")
    load.survived("the CronJob's backup restores")


def scenario(network: Network) -> None:
    release = Release(network)
    release.wait_healthy()
    load, servers = Load(release), list(release.servers.values())
    monitoring.start_prometheus(network, servers)
    monitoring.check_metrics(servers)
    for database in ("customer", "product"):
        monitoring.check_grpc(release.servers[f"agora-{database}-0"], release.admin)
    load.survived("metrics, dashboard queries, alert rules and grpcurl")
    for step in (lose_a_host, change_addresses, scale_up_and_down, restart_in_turn, back_up):
        step(release, load)
        release.wait_healthy()
    bought, audit = load.finish(), json.loads(release.operate("audit --json"))
    assert audit["balanced"] and audit["units_sold"] == bought, (bought, audit)
    print(release.operate("status --verify"))
    print(f"passed: {bought} purchases, no client error, and the audit is clean")


def main() -> None:
    if missing := [tool for tool in TOOLS if not shutil.which(tool)]:
        sys.exit(f"not on the PATH: {', '.join(missing)}")
    if os.geteuid() != 0:
        sys.exit("network namespaces need root")
    if sys.argv[1:] != ["--isolated"]:
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-B", __file__, "--isolated"])
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.umask(0o022)
    work = Path(tempfile.mkdtemp(prefix="agora-e2e-"))
    print(f"logs, kept on failure: {work}", flush=True)
    with ExitStack() as cleanup:
        scenario(Network(work, Path(shutil.copy(shutil.which("agora") or "", work)), cleanup))
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
