#!/usr/bin/env python3
"""Runs the Helm chart's configuration and commands under load and faults. Needs root and PyYAML."""

import json
import time

import yaml

import monitoring
from harness import DEPLOY, Manifest, isolated, run, until
from load import Load, check_audit
from network import Network
from pods import Pod

CHART = DEPLOY / "helm"


class Release:
    def __init__(self, network: Network) -> None:
        self.network = network
        self.servers: dict[str, Pod] = {}
        run(CHART / "secrets.sh", "--new-ca", "agora", "shop", network.work / "ca")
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
        pod = Pod(self.network, host, owner["spec"]["template"]["spec"])
        pod.mount(self.objects)
        return pod

    def operate(self, words: str) -> str:
        return self.admin.agora(f"{words} --config cluster.toml")

    def wait_healthy(self) -> None:
        until("the cluster is healthy", lambda: self.operate("health"))

    def leader(self) -> Pod:
        processes = json.loads(self.operate("status --json"))["processes"]
        leaders = (it for it in processes if it["role"] == "product" and it["raft_role"] == "leader")
        return self.servers[next(leaders)["name"]]

    def urls(self, role: str) -> list[str]:
        return [f"https://{pod.host}:8443" for name, pod in self.servers.items() if role in name]


def lose_a_host(release: Release, load: Load) -> None:
    """A host has one pod of each replicated component, the product leader among them."""
    pods = [
        release.leader(),
        *(release.servers[f"agora-{it}-0"] for it in ("customer", "financial", "buyer", "seller")),
    ]
    for pod in pods:
        pod.interface.drop_packets()
    time.sleep(10)
    assert json.loads(release.operate("status --json"))["health"] == "degraded"
    load.survived(f"all packets of {', '.join(pod.name for pod in pods)} dropped")
    for pod in pods:
        pod.interface.heal()


def change_addresses(release: Release, load: Load) -> None:
    for pod in (release.leader(), release.servers["agora-customer-1"]):
        pod.interface.drop_packets()
        pod.kill()
        pod.move()
        pod.start()
        pod.wait_ready()
        load.survived(f"{pod.name} crashed and returned at {pod.interface.ip}")


def restart_in_turn(release: Release, load: Load) -> None:
    for pod in release.servers.values():
        pod.stop()
        pod.interface.drop_packets()
        pod.move()
        pod.start()
        pod.wait_ready()
        load.survived(f"{pod.name} restarted at {pod.interface.ip}")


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
    assert job.start().wait(timeout=300) == 0, job.log.read_text()
    (backup,) = job.volumes["backups"].glob("agora-*Z.bak")
    job.agora(f"restore /backups/{backup.name} --data /tmp/restored")
    load.survived("the CronJob's backup restores")


def scenario(network: Network) -> None:
    release = Release(network)
    release.wait_healthy()
    urls = {role: release.urls(role) for role in ("buyer", "seller")}
    load = Load(release.admin.container(), urls, "/etc/agora/tls/ca.crt")
    servers = list(release.servers.values())
    monitoring.start_prometheus(network, servers)
    monitoring.check_metrics(servers)
    for database in ("customer", "product"):
        monitoring.check_grpc(release.servers[f"agora-{database}-0"], release.admin)
    load.survived("metrics, dashboard queries, alert rules and grpcurl")
    for step in (lose_a_host, change_addresses, scale_up_and_down, restart_in_turn, back_up):
        step(release, load)
        release.wait_healthy()
    bought = load.finish()
    check_audit(release.operate("audit --json"), bought)
    print(release.operate("status --verify"))
    print(f"passed: {bought} purchases, no client error, and the audit is clean")


if __name__ == "__main__":
    with isolated("grpcurl", "helm", "prometheus", "promtool") as (work, cleanup):
        scenario(Network(work, cleanup))
