#!/usr/bin/env python3
"""Runs the manual's Compose commands, with fake_docker.py in place of a Docker engine. Needs root."""

import json
import os
import shutil
from pathlib import Path

from harness import DEPLOY, Manifest, documented, isolated, refused, run, shell, typed, until
from load import Load, check_audit
from network import Container, Interface, Mount, Network

# Of the Dockerfile.
ENTRYPOINT, WORKING_DIRECTORY = ["agora"], "/var/lib/agora"
AUDIT = "docker compose run --rm admin audit --json --config /etc/agora/cluster.toml"


def mounts(network: Network, project: Manifest, name: str) -> list[Mount]:
    service = project["services"][name]
    found = [
        Mount(Path(project["configs"][config["source"]]["file"]), config["target"], read_only=True)
        for config in service["configs"]
    ]
    for volume in service["volumes"]:
        source = volume.get("source", f"anonymous-{name}")
        network.directory(source)
        directory = network.directory(f"{source}/{volume['volume'].get('subpath', '')}")
        found.append(Mount(directory, volume["target"], volume.get("read_only", False)))
    return found


def prepare(network: Network) -> dict[str, Container]:
    """Tells fake_docker.py how to enter each service, as Compose itself resolves the file."""
    resolved = run("docker-compose", "--profile=tools", "config", "--format=json")
    project, containers = json.loads(resolved.replace("$$", "$")), {}
    for name, service in project["services"].items():
        interface, volumes = Interface(network, name), mounts(network, project, name)
        containers[name] = Container(network, interface, network.program, volumes, WORKING_DIRECTORY)
        service.update(enter=containers[name].inside([]), entrypoint=service.get("entrypoint") or ENTRYPOINT)
    (network.work / "services.json").write_text(json.dumps(project["services"]))
    (network.work / "bin/docker").symlink_to(DEPLOY / "tests/fake_docker.py")
    network.cleanup.callback(run, "docker", "compose", "stop")
    return containers


def publish(port: int, ip: str) -> None:
    Path("/proc/sys/net/ipv4/conf/hub/route_localnet").write_text("1")
    rules = f"""table ip publish {{
        chain output {{ type nat hook output priority -100;
            ip daddr 127.0.0.1 tcp dport {port} dnat to {ip}; }}
        chain postrouting {{ type nat hook postrouting priority 100; ip saddr 127.0.0.1 masquerade; }}
    }}
    """
    run("nft", "-f", "-", stdin=rules)


def start(containers: dict[str, Container]) -> Load:
    os.chdir("..")
    typed("cd compose && docker compose up --build --wait")
    os.chdir("compose")
    typed("docker compose run --rm admin", "docker compose cp buyer-1:/etc/agora/tls/ca.pem .")
    publish(8201, containers["buyer-1"].interface.ip)
    sign_up = documented("agora buyer --ca-cert ca.pem --server localhost:8201 create-account ada")
    shell(f"AGORA_PASSWORD=testing1 {sign_up}")
    ports = {"buyer": 8201, "seller": 8101}
    servers = {role: [f"https://{role}-{number}:{port}" for number in (1, 2)] for role, port in ports.items()}
    return Load(containers["admin"], servers, "/etc/agora/tls/ca.pem")


def lose_a_quorum(containers: dict[str, Container]) -> None:
    services = json.loads((Path.home() / "services.json").read_text())

    def is_healthy(name: str) -> bool:
        try:
            run(*containers[name].inside(services[name]["healthcheck"]["test"][1:]))
        except RuntimeError:
            return False
        return True

    shell("docker compose stop product-1 product-2")
    until("the checks fail", lambda: not any(map(is_healthy, ("product-1", "product-3", "buyer-1"))))
    assert is_healthy("customer-1")
    shell("docker compose up --wait")
    print("ok: the health checks follow a lost quorum", flush=True)


def revoke(load: Load) -> None:
    key = Path.home() / "volumes/tls/product-2/product-2.key"
    leaked = key.read_text()
    typed(
        "docker compose run --rm --entrypoint agora certificates"
        " cert --revoke product-2 --tls /etc/agora/tls/ca",
        "docker compose run --rm certificates",
    )
    assert key.read_text() != leaked
    health = "docker compose run --rm --no-deps admin health --config /etc/agora/cluster.toml"
    until("the cluster is healthy", lambda: shell(health))
    load.survived("a key was revoked and replaced")


def back_up_daily(network: Network, load: Load) -> None:
    directory = network.directory("backups") / "backups"

    def restart() -> None:
        shell("docker compose stop backup; docker compose up --wait")

    def backups() -> list[Path]:
        return sorted(directory.glob("agora-*Z.bak"))

    # Its first attempt may have come before the cluster was ready.
    restart()
    until("there is a backup", backups)
    (first,) = backups()
    restart()
    load.survived("the backup service restarted")
    assert backups() == [first]
    old = [directory / f"agora-202001{day:02}T030000Z.bak" for day in range(1, 14)]
    for path in old:
        run("cp", "-p", first, path)
    run("touch", "--date=25 hours ago", *backups())
    restart()
    until("a new backup has replaced the oldest", lambda: backups()[:-1] == [*old[1:], first])
    typed("docker compose cp backup:/var/lib/agora/backups ~")
    shell(f"agora restore ~/backups/{backups()[-1].name} --check")
    load.survived("the backup service backs up once a day, and keeps 14")


def restore(network: Network, load: Load) -> None:
    bought = load.finish()
    typed(
        "(umask 077; docker compose run --rm -T admin backup - --config /etc/agora/cluster.toml > ~/shop.bak)"
    )
    assert shell("stat -c %a ~/shop.bak").strip() == "600"
    load.resume()
    with refused("can't use standard input"):
        shell("head -c -100 ~/shop.bak | ./restore.sh -")
    load.survived("a truncated backup stopped nothing")
    load.finish()
    typed("./restore.sh ~/shop.bak")
    check_audit(shell(AUDIT), bought)
    print(f"ok: restored over newer data ({bought} purchases)", flush=True)

    shell("docker compose stop")
    data = network.directory("customer-1")
    (data / "customer-1").rename(data / "copy")
    with refused("its volume holds /var/lib/agora/copy"):
        shell("docker compose up --wait")
    shell("docker compose stop")
    print("ok: a node does not start empty beside a misplaced directory", flush=True)

    shell("find ~/volumes -mindepth 2 \\( -type f -o ! -path '*/tls/*' \\) -delete")
    typed("./restore.sh ~/shop.bak")
    check_audit(shell(AUDIT), bought)
    print(f"passed: restored onto empty volumes; {bought} purchases, and the audit is clean")


def scenario(network: Network) -> None:
    # A copy, since the manual writes ca.pem beside the Compose file.
    os.chdir(shutil.copytree(DEPLOY, network.work / "deploy") / "compose")
    # No payment is declined, so that any error is a failure.
    file = Path("cluster.toml")
    file.write_text(file.read_text().replace("[financial]\n", "[financial]\napproval_rate = 1\n"))
    containers = prepare(network)
    load = start(containers)
    revoke(load)
    back_up_daily(network, load)
    load.finish()
    lose_a_quorum(containers)
    restore(network, load)


if __name__ == "__main__":
    with isolated("curl", "docker-compose") as (work, cleanup):
        scenario(Network(work, cleanup))
