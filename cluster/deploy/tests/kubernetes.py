#!/usr/bin/env python3
"""Runs the manual's Kubernetes commands against real controllers and a simulated kubelet. Needs root."""

import argparse
import json
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import control_plane
import kubelet_server
from harness import DEPLOY, REPOSITORY, documented, isolated, refused, shell, typed, until
from kubelet import Kubelet
from load import Load, check_audit
from network import Container, Interface, Mount, Network

RELEASED = "407d57e"
GROUPS = ("customer", "product", "financial")
MIN_READY_SECONDS = 5
# The rollout looks every five seconds.
SETTLE_SECONDS = MIN_READY_SECONDS + 15
SMALL = (
    f"--set approvalRate=1,minReadySeconds={MIN_READY_SECONDS},components.customer.replicas=3"
    ",components.buyer.replicas=2,components.seller.replicas=2"
    # All pods share this machine's CPU.
    " --set extraConfig=$'[timing]\\nheartbeat_ms = 250'"
)
INSTALL = "helm install agora helm -n shop --set image=REGISTRY/agora"
UPGRADE = "helm upgrade agora helm -n shop --reset-then-reuse-values"
ADMIN = "kubectl exec -n shop deploy/agora-admin --"
RENAME_BACKUPS = (
    'cd /backups; for f in *[!Z].bak; do mv -n "$f" "$(date -ur "$f" +agora-%Y%m%dT%H%M%SZ.bak)"; done'
)


class Shop:
    """The release `agora` in the namespace `shop`."""

    def __init__(self, network: Network, previous: Path) -> None:
        self.network, self.plane = network, control_plane.ControlPlane(network)
        typed("kubectl create namespace shop")
        shell("kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted")
        images = {"previous": previous, "REGISTRY/agora": network.program}
        self.kubelet = Kubelet(self.plane, "shop", images)
        kubelet_server.serve(self.kubelet)

    def operate(self, words: str) -> str:
        return shell(f"{ADMIN} agora {words} --config cluster.toml")

    def uids(self, *components: str) -> dict[str, str]:
        workers = self.kubelet.workers.items()
        return {
            name: it.uid for name, it in workers if it.component in components and not it.deleted.is_set()
        }

    def is_updated(self, *components: str) -> bool:
        for component in components:
            found = self.plane.call("GET", f"apis/apps/v1/namespaces/shop/statefulsets/agora-{component}")
            counts = {found["status"].get(it) for it in ("replicas", "updatedReplicas", "readyReplicas")}
            is_current = found["status"].get("observedGeneration") == found["metadata"]["generation"]
            if not is_current or counts != {found["spec"]["replicas"]}:
                return False
        return True

    def wait_healthy(self) -> None:
        until("all pods are updated", lambda: self.is_updated(*GROUPS, "seller", "buyer"), 600)
        until("the cluster is healthy", lambda: self.operate("health"))

    def wait_listed(self, pod: str) -> None:
        until(f"the admin pod's file has {pod}", lambda: pod in shell(f"{ADMIN} cat cluster.toml"))

    def voters(self, group: str) -> int:
        processes = json.loads(self.operate("status --json"))["processes"]
        return len(next(it["voters"] for it in processes if it["role"] == group))

    @contextmanager
    def safe_rollout(self) -> Iterator[None]:
        """No ready member may be deleted unless all the others have been ready for minReadySeconds."""
        start, sizes = len(self.kubelet.deletions), {group: len(self.uids(group)) for group in GROUPS}
        yield
        deleted = [it for it in self.kubelet.deletions[start:] if it.component in GROUPS and it.was_ready]
        assert deleted
        for deletion in deleted:
            # Kubernetes' timestamps are whole seconds.
            available = [it for it in deletion.others_ready_for if it > MIN_READY_SECONDS - 1]
            assert len(available) == sizes[deletion.component] - 1, vars(deletion)


def install(shop: Shop, steps: list[str]) -> Load:
    with refused("has no CA"):
        shell("helm/secrets.sh agora shop ~/agora-ac")
    assert not (Path.home() / "agora-ac").exists()
    typed("helm/secrets.sh --new-ca agora shop ~/agora-ca | kubectl apply -f -")
    with refused("has a CA already"):
        shell("helm/secrets.sh --new-ca agora shop ~/agora-ca")
    if "upgrade" in steps:
        archive = f"git -C '{REPOSITORY}' archive {RELEASED}:cluster/deploy/helm"
        shell(f"mkdir ~/released; {archive} | tar -xC ~/released")
        values = "image=previous,components.financial.replicas=1,backup.keepDays=30"
        shell(f"helm install agora ~/released -n shop --set {values} {SMALL}")
    else:
        shell(f"{documented(INSTALL)} {SMALL}")
    shop.wait_healthy()
    network = shop.network
    trusted = network.directory("client")
    shutil.copy(Path.home() / "agora-ca/ca.pem", trusted)
    client = Container(network, Interface(network, "client"), network.program, [Mount(trusted, "/tmp")])
    hosts = {
        role: [shop.kubelet.workers[it].pod.host for it in shop.uids(role)] for role in ("buyer", "seller")
    }
    return Load(client, {role: [f"https://{it}:8443" for it in hosts[role]] for role in hosts}, "/tmp/ca.pem")


def run_the_backup_job() -> list[str]:
    """Returns the files on the volume."""
    typed("kubectl create job -n shop --from=cronjob/agora-backup now")
    until(
        "the job has succeeded", lambda: shell("kubectl get -n shop job/now -o jsonpath={.status.succeeded}")
    )
    shell("kubectl delete -n shop job/now")
    return typed(f"{ADMIN} ls /backups").split()


def adopt_the_released_backup(name: str, load: Load) -> None:
    """Takes the changelog's step for a backup that is named after its pod."""
    assert name in run_the_backup_job()
    shell(f"{ADMIN} sh -c '{RENAME_BACKUPS}'")
    renamed = set(shell(f"{ADMIN} ls /backups").split())
    (kept,) = run_the_backup_job()
    assert len(renamed) == 2 and not renamed & {name, kept}, renamed
    load.survived("the released chart's backup was pruned, but only once it was renamed")


def upgrade_with_two_nodes_unready(shop: Shop, load: Load) -> None:
    (backup,) = run_the_backup_job()
    cut = [shop.kubelet.workers[f"agora-product-{ordinal}"] for ordinal in (0, 1)]
    for worker in cut:
        worker.pod.interface.drop_packets(except_port=9100)
    until("two nodes are unready", lambda: not any(worker.ready_since for worker in cut))
    before = shop.uids("product")
    with refused("add --set backup.keep=N,backup.keepDays=null"):
        shell(f"{UPGRADE} --set image=REGISTRY/agora")
    with shop.safe_rollout():
        shell(f"{UPGRADE} --set image=REGISTRY/agora --set backup.keep=1,backup.keepDays=null")
        until("the other groups are updated", lambda: shop.is_updated("customer", "financial"), 600)
        assert shop.uids("product") == before
        log = typed("kubectl logs -n shop deploy/agora-rollout")
        assert "wait for agora-product-0, agora-product-1 to be available" in log, log
        load.survived("with two product nodes unready, an upgrade deleted no third")
        for worker in cut:
            worker.pod.interface.heal()
        shop.wait_healthy()
    assert not set(before.values()) & set(shop.uids("product").values())
    load.survived(f"upgraded from the chart of {RELEASED}, one pod at a time")
    adopt_the_released_backup(backup, load)
    grow_the_ledger(shop, load)


def grow_the_ledger(shop: Shop, load: Load) -> None:
    assert len(shop.uids("financial")) == 1
    typed(f"{UPGRADE} --set components.financial.replicas=3")
    shop.wait_listed("agora-financial-2")
    for ordinal in (1, 2):
        typed(f"{ADMIN} agora add-node financial --name agora-financial-{ordinal} --config cluster.toml")
    shop.wait_healthy()
    assert shop.voters("financial") == 3
    shop.operate("audit")
    load.survived("the ledger grew to three members")


def scale_the_frontends(shop: Shop, load: Load) -> None:
    before = shop.uids(*GROUPS, "seller", "buyer")
    typed(f"{UPGRADE} --set components.buyer.replicas=3")
    shop.wait_healthy()
    shell(f"{UPGRADE} --set components.buyer.replicas=2")
    shop.wait_healthy()
    assert shop.uids(*GROUPS, "seller", "buyer") == before
    load.survived("scaling the buyer frontends restarted nothing")


def add_and_remove(shop: Shop, group: str) -> None:
    size = shop.voters(group)
    pod = f"agora-{group}-{size}"
    words = {"agora-product-5": pod, "product": group, "=5": f"={size}", "=6": f"={size + 1}"}
    typed(f"{UPGRADE} --set components.product.replicas=6", **words)
    shop.wait_listed(pod)
    typed(f"{ADMIN} agora add-node product --name agora-product-5 --config cluster.toml", **words)
    shop.wait_healthy()
    assert shop.voters(group) == size + 1
    with refused(f"{pod} is still a voter"):
        shell(f"{UPGRADE} --set components.{group}.replicas={size}")
    typed(
        f"{ADMIN} agora remove-node agora-product-5 --config cluster.toml",
        "kubectl wait -n shop pod/agora-product-5 --for=condition=Ready=false",
        f"{UPGRADE} --set components.product.replicas=5",
        "kubectl delete -n shop pvc/data-agora-product-5",
        **words,
    )
    shop.wait_healthy()
    assert shop.voters(group) == size


def scale_the_groups(shop: Shop, load: Load) -> None:
    before = shop.uids(*GROUPS, "seller", "buyer")
    for group in GROUPS:
        # Twice, since the second node reuses the first one's name.
        for _ in range(2):
            add_and_remove(shop, group)
        assert shop.uids(*GROUPS, "seller", "buyer") == before
        load.survived(f"a {group} node was added and removed twice, and nothing restarted")


def roll_out_a_bad_image(shop: Shop, load: Load) -> None:
    before = shop.uids(*GROUPS)

    def replaced() -> set[str]:
        return {name for name, _ in before.items() - shop.uids(*GROUPS).items()}

    last = {"agora-customer-2", "agora-product-4", "agora-financial-2"}
    with shop.safe_rollout():
        # The previous rollout pod goes on, since its successor never starts.
        shell(f"{UPGRADE} --set image=mistyped")
        until("one pod of each group is replaced", lambda: replaced() == last)
        time.sleep(SETTLE_SECONDS)
        load.survived("a bad image stopped at one pod of each group")
        typed("helm rollback agora -n shop")
        shop.wait_healthy()
    assert replaced() == last
    load.survived("it was rolled back")


def bind_claims(shop: Shop) -> None:
    """In place of a provisioner: a claim can grow only if it is bound and its class allows it."""
    kind = {"metadata": {"name": "expanding"}, "provisioner": "test", "allowVolumeExpansion": True}
    shop.plane.call("POST", "apis/storage.k8s.io/v1/storageclasses", kind)
    for claim in ("agora-backups", *(f"data-{pod}" for pod in shop.uids(*GROUPS))):
        path = f"{shop.kubelet.api}/persistentvolumeclaims/{claim}"
        shop.plane.call("PATCH", path, {"spec": {"storageClassName": "expanding"}})
        shop.plane.call("PATCH", f"{path}/status", {"status": {"phase": "Bound"}})


def change_the_storage(shop: Shop, load: Load) -> None:
    def size(claim: str) -> str:
        return shell(f"kubectl get -n shop pvc/{claim} -o jsonpath={{.spec.resources.requests.storage}}")

    bind_claims(shop)
    before, history = shop.uids(*GROUPS, "seller", "buyer"), shell("helm history agora -n shop")
    with refused("components.product.storage is 20Gi, and a volume can't shrink"):
        shell(f"{UPGRADE} --set components.product.storage=21G")
    with refused("backup.storage must be at least 50Gi"):
        shell(f"{UPGRADE} --set backup.storage=49Gi")
    grow = f"{UPGRADE} --set components.product.storage=30.5Gi,components.financial.storage=1Ti"
    advice = shell(f"! {grow} 2>&1")
    assert "can't change `storage`" in advice, advice
    assert shell("helm history agora -n shop") == history
    shell("\n".join(line for line in advice.splitlines() if line.startswith("  kubectl")))
    shell(grow)
    shop.wait_healthy()
    # The API server has rewritten 30.5Gi, and neither spelling of a size is a change.
    shell(f"{UPGRADE} --set components.customer.storage=20480Mi,backup.storage=60Gi")
    time.sleep(SETTLE_SECONDS)
    for group, expected in {"customer": "20Gi", "product": "31232Mi", "financial": "1Ti"}.items():
        assert {size(f"data-{pod}") for pod in shop.uids(group)} == {expected}
    assert size("agora-backups") == "60Gi"
    assert shop.uids(*GROUPS, "seller", "buyer") == before
    load.survived("a change of storage was refused; its steps grew the volumes, and restarted nothing")


def use_the_service_names(shop: Shop, load: Load) -> None:
    for role in ("buyer", "seller"):
        pod = shop.kubelet.workers[f"agora-{role}-0"].pod
        for suffix in ("", ".shop", ".shop.svc", ".shop.svc.cluster.local"):
            # In place of the Service's virtual address.
            curl = f"curl -fsS --cacert ~/agora-ca/ca.pem --connect-to ::{pod.address('tls')}"
            shell(f"{curl} https://agora-{role}-api{suffix}/readyz")
    load.survived("the certificates have the Services' names")


def revoke(shop: Shop, load: Load) -> None:
    leaked = Path(shutil.copytree(Path.home() / "agora-ca", Path.home() / "leaked")) / "agora-product"
    pods = [shop.kubelet.workers[name].pod for name in shop.uids("product")]
    curl = f"curl -fsS --cacert ~/leaked/ca.pem --cert {leaked}.pem --key {leaked}.key"
    call = f"{curl} --connect-to ::{pods[0].address('tls')} https://{pods[0].host}/healthz"
    shell(call)
    typed(
        "cp ~/agora-ca/ca.pem ~/agora-ca/before.crt",
        "agora cert --revoke agora-product --tls ~/agora-ca",
        "CA_FILE=before.crt helm/secrets.sh agora shop ~/agora-ca | kubectl apply -f -",
    )
    until("all have reloaded", lambda: all("reloaded the TLS files" in pod.log.read_text() for pod in pods))
    typed("helm/secrets.sh agora shop ~/agora-ca | kubectl apply -f -")
    until("the leaked key is refused", lambda: "refused" in shell(f"{call} || echo refused"))
    load.survived("the product nodes' certificate was replaced and revoked")


def restore_in_place(shop: Shop, load: Load) -> int:
    bought = load.finish()
    (name,) = run_the_backup_job()
    shell(documented(f"(umask 077; {ADMIN} cat /backups/NAME.bak > ~/shop.bak)").replace("NAME.bak", name))
    assert shell("stat -c %a ~/shop.bak").strip() == "600"
    load.resume()
    before = shop.uids(*GROUPS, "seller", "buyer")
    with refused("can't use standard input"):
        shell("head -c -100 ~/shop.bak > ~/truncated.bak; helm/restore.sh agora shop ~/truncated.bak")
    assert shop.uids(*GROUPS, "seller", "buyer") == before
    load.survived("a truncated backup stopped nothing")
    assert load.finish() > bought
    shell(documented("helm/restore.sh agora shop admin:/backups/NAME.bak").replace("NAME.bak", name))
    check_audit(shop.operate("audit --json"), bought)
    print(f"ok: restored the CronJob's backup over newer data ({bought} purchases)", flush=True)
    return bought


def misplace_a_directory(shop: Shop) -> None:
    worker = shop.kubelet.workers["agora-customer-2"]
    shell("kubectl exec -n shop agora-customer-2 -- mv /var/lib/agora/agora-customer-2 /var/lib/agora/copy")
    shell("kubectl delete -n shop pod/agora-customer-2 --wait=false")
    until("the pod refuses", lambda: "its volume holds /var/lib/agora/copy" in worker.pod.log.read_text())
    print("ok: a pod does not start empty beside a misplaced directory", flush=True)


def restore_into_a_new_release(shop: Shop, bought: int) -> None:
    shell("helm uninstall agora -n shop; kubectl delete -n shop jobs,pvc --all")
    shell(f"{documented(INSTALL)} {SMALL} --set components.product.replicas=3")
    shop.wait_healthy()
    typed(f"{ADMIN} agora status --config cluster.toml")
    # Interrupted with one volume restored and the others not.
    shell(
        "helm/restore.sh agora shop ~/shop.bak > ~/restore.log 2>&1 & "
        "until grep -q ': restored' ~/restore.log; do kill -0 $!; sleep 0.1; done; kill $!; ! wait $!"
    )
    time.sleep(5)
    assert not any(shop.kubelet.workers[name].ready_since for name in shop.uids(*GROUPS, "seller", "buyer"))
    typed("helm/restore.sh agora shop ~/shop.bak")
    check_audit(shop.operate("audit --json"), bought)
    print(shop.operate("status --verify"))
    print("ok: restored into a new release of another size, after an interrupted attempt", flush=True)


def restore(shop: Shop, load: Load) -> None:
    bought = restore_in_place(shop, load)
    misplace_a_directory(shop)
    restore_into_a_new_release(shop, bought)


STEPS = {
    "upgrade": upgrade_with_two_nodes_unready,
    "frontends": scale_the_frontends,
    "groups": scale_the_groups,
    "bad-image": roll_out_a_bad_image,
    "storage": change_the_storage,
    "names": use_the_service_names,
    "revoke": revoke,
    "restore": restore,
}


def scenario(shop: Shop, load: Load, steps: list[str]) -> None:
    load.survived("installed")
    for name in steps:
        STEPS[name](shop, load)
        shop.wait_healthy()
    # A restore goes back in time, and makes its own audits.
    if "restore" not in steps:
        bought = load.finish()
        check_audit(shop.operate("audit --json"), bought)
    print("passed: no client error, and the audit is clean")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--previous", type=Path, help="the `agora` to upgrade from [default: the same]")
    parser.add_argument("--only", action="append", choices=STEPS, help="run this step; may repeat")
    arguments = parser.parse_args()
    previous, steps = arguments.previous, [name for name in STEPS if name in (arguments.only or STEPS)]
    if previous and not os.access(previous, os.X_OK):
        parser.error(f"{previous} is not a program")
    with isolated(*control_plane.TOOLS, "curl", "git", "helm", "jq") as (work, cleanup):
        network = Network(work, cleanup)
        previous = previous.resolve() if previous else network.program
        os.chdir(DEPLOY)
        shop = Shop(network, previous)
        with closing(shop.kubelet), closing(install(shop, steps)) as load:
            scenario(shop, load, steps)


if __name__ == "__main__":
    main()
