"""Checks running pods with Prometheus, promtool and grpcurl."""

import json
import subprocess
from functools import partial
from urllib.parse import urlencode

from harness import DEPLOY, get, run, until
from network import Network
from pods import Pod

FILES = DEPLOY / "monitoring"
PROMETHEUS = "127.0.0.1:9090"


def start_prometheus(network: Network, pods: list[Pod]) -> None:
    job = {"job_name": "agora", "static_configs": [{"targets": [pod.address("metrics") for pod in pods]}]}
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(FILES / "alerts.yaml")],
        "scrape_configs": [job],
    }
    (network.work / "prometheus.yml").write_text(json.dumps(config))
    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=error"]
    server = subprocess.Popen([*command, f"--web.listen-address={PROMETHEUS}"], cwd=network.work)
    network.cleanup.callback(server.wait)
    network.cleanup.callback(server.kill)


def has_data(query: str) -> bool:
    query = query.replace("$job", "agora").replace("$__rate_interval", "1m")
    answer = json.loads(get(f"http://{PROMETHEUS}/api/v1/query?{urlencode({'query': query})}"))
    return any(series["value"][1] != "NaN" for series in answer["data"]["result"])


def check_metrics(pods: list[Pod]) -> None:
    for pod in pods:
        run("promtool", "check", "metrics", stdin=get(f"http://{pod.address('metrics')}/metrics"))
    for panel in json.loads((FILES / "dashboard.json").read_text())["panels"]:
        for target in panel["targets"]:
            until(f"data for {target['expr']}", partial(has_data, target["expr"]))
    (group,) = json.loads(get(f"http://{PROMETHEUS}/api/v1/rules"))["data"]["groups"]
    assert all(rule["health"] == "ok" for rule in group["rules"]), group


def check_grpc(node: Pod, admin: Pod) -> None:
    tls = admin.volumes["tls"]
    flags = [
        f"-cacert={tls}/ca.crt",
        f"-cert={tls}/tls.crt",
        f"-key={tls}/tls.key",
        f"-authority={node.host}",
    ]
    grpcurl = partial(run, "grpcurl", *flags, node.address("tls"))
    assert "agora.v1.database.Database" in grpcurl("list")
    assert json.loads(grpcurl("agora.v1.database.Database/Status"))["node"] == node.name
    until("SERVING", lambda: json.loads(grpcurl("grpc.health.v1.Health/Check"))["status"] == "SERVING")
