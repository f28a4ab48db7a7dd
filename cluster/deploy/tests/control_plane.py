"""A real etcd, API server and controller manager, with RBAC. Sets KUBECONFIG."""

import json
import os
import secrets
import ssl
import subprocess
import urllib.request

from harness import Manifest, run, until
from network import GATEWAY, Network, kill

TOOLS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "openssl")
CONTROLLERS = (
    "statefulset,deployment,replicaset,job,disruption,garbagecollector,serviceaccount,pvc-protection"
)


class ControlPlane:
    def __init__(self, network: Network) -> None:
        self.network, self.token, work = network, secrets.token_hex(16), network.work
        self.certificate, self.key = work / "apiserver.crt", work / "apiserver.key"
        (work / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", work / "accounts.key", "2048")
        self.start("etcd", "--data-dir=etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--cert-dir=.",
            "--token-auth-file=tokens",
            "--authorization-mode=RBAC",
            f"--advertise-address={GATEWAY}",
            "--secure-port=443",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=https://localhost",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            "--kubelet-preferred-address-types=InternalIP",
            # Passes `kubectl exec`'s WebSocket on to the kubelet, which then needs no SPDY.
            "--feature-gates=TranslateStreamCloseWebsocketRequests=false",
        )
        network.name("kubernetes.default.svc", GATEWAY)
        cluster = {"server": f"https://{GATEWAY}", "certificate-authority": str(self.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (work / "kubeconfig").touch(0o600)
        (work / "kubeconfig").write_text(json.dumps(config))
        os.environ["KUBECONFIG"] = str(work / "kubeconfig")
        until("the API server is ready", lambda: run("kubectl", "get", "--raw", "/readyz"), 300)
        self.tls = ssl.create_default_context(cafile=self.certificate)
        flags = ("--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0")
        self.start("kube-controller-manager", *flags, f"--controllers={CONTROLLERS}")

    def start(self, *command: str) -> None:
        with (self.network.work / f"{command[0]}.log").open("w") as log:
            process = subprocess.Popen(
                command, cwd=self.network.work, stdout=log, stderr=log, process_group=0
            )
        self.network.cleanup.callback(kill, process)

    def call(self, method: str, path: str, body: Manifest | None = None) -> Manifest:
        media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": media_type}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://{GATEWAY}/{path}", data, headers, method=method)
        with urllib.request.urlopen(request, timeout=60, context=self.tls) as response:
            return dict(json.load(response))
