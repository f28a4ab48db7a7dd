#!/usr/bin/env python3
"""Measures checkouts per second on Agora and on PostgreSQL, in alternating runs, and prints the ratio.

Each run has a new cluster on loopback, and one generator calls both shops through HTTP. PostgreSQL has a
primary, standbys and quorum commit, behind four minimal frontends. A machine is what would share one
in a deployment: a PostgreSQL server, or the nodes of Agora's groups that have the same number.
"""

import argparse
import json
import os
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from urllib.parse import urlsplit
from urllib.request import ProxyHandler, Request, build_opener

HERE = Path(__file__).resolve().parent
TOOLS = ("initdb", "pg_basebackup", "pg_ctl", "postgres", "psql")
FRONTENDS = 4
ITEMS = 32
ITEM = {"category": 1, "keywords": [], "condition": "new", "price": "1.00", "quantity": 10**9}
# The shop is on loopback, whatever proxy the environment names.
DIRECT = build_opener(ProxyHandler({}))
READY_TIMEOUT_S = 60
# PostgreSQL refuses to run as root.
USER = "nobody" if os.geteuid() == 0 else None


def output_of(done: subprocess.CompletedProcess[str]) -> str:
    if done.returncode != 0:
        sys.exit(f"{done.args[0]} failed:\n{done.stdout}{done.stderr or ''}")
    return done.stdout


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


class Postgres:
    def __init__(self, options: argparse.Namespace, cleanup: ExitStack) -> None:
        self.programs, self.cleanup, standbys = options.postgres, cleanup, options.members - 1
        self.work = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="agora-postgres-")))
        if USER:
            shutil.chown(self.work, USER)
        port, password = free_port(), secrets.token_hex()
        self.env = {"PGHOST": "127.0.0.1", "PGPORT": str(port), "PGUSER": "postgres", "PGPASSWORD": password}
        (self.work / "password").write_text(password)
        (self.work / "password").chmod(0o644)
        self.run("initdb", "--username=postgres", "--auth=scram-sha-256", "--pwfile=password", "primary")
        (self.work / "primary/postgresql.auto.conf").write_text(
            "listen_addresses = '127.0.0.1'\n"
            "unix_socket_directories = ''\n"
            "max_connections = 200\n"
            f"synchronous_standby_names = 'ANY {standbys // 2} (*)'\n"
        )
        self.start("primary", port)
        for name in (f"standby-{n}" for n in range(standbys)):
            primary = f"--port={delayed(port, options, cleanup)}"
            self.run("pg_basebackup", primary, "--write-recovery-conf", "--checkpoint=fast", "--pgdata", name)
            self.start(name, free_port())
        deadline = time.monotonic() + READY_TIMEOUT_S
        while (
            int(self.sql("select count(*) from pg_stat_replication where sync_state = 'quorum'")) < standbys
        ):
            if time.monotonic() > deadline:
                sys.exit(f"the standbys did not connect within {READY_TIMEOUT_S} s")
            time.sleep(0.1)
        self.sql((HERE / "schema.sql").read_text())

    def run(self, tool: str, *flags: str, stdin: str = "") -> str:
        command = [str(self.programs / tool), *flags]
        return output_of(
            subprocess.run(
                command, input=stdin, capture_output=True, text=True, cwd=self.work, env=self.env, user=USER
            )
        )

    def sql(self, statements: str) -> str:
        return self.run("psql", "--no-psqlrc", "--tuples-only", "--set=ON_ERROR_STOP=1", stdin=statements)

    def start(self, name: str, port: int) -> None:
        self.cleanup.callback(self.stop, name)
        self.run("pg_ctl", "start", "--pgdata", name, f"--log={name}.log", f"--options=-p {port}")

    def stop(self, name: str) -> None:
        if (self.work / name / "postmaster.pid").exists():
            self.run("pg_ctl", "stop", "--pgdata", name, "--mode=immediate")


@dataclass
class Shop:
    """A line of input for each of its `shoppers`, and the servers of each database machine."""

    clients: list[str]
    machines: list[list[int]]


def spawn(command: list[str], cleanup: ExitStack, env: dict[str, str] | None = None) -> tuple[int, str]:
    """Returns a server's process id and first line of output, which it prints when it is ready."""
    server = cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=env))
    cleanup.callback(server.terminate)
    assert server.stdout
    return server.pid, server.stdout.readline() or sys.exit(f"{command[0]} did not start")


def delayed(port: int, options: argparse.Namespace, cleanup: ExitStack) -> int:
    """The port at which other database servers reach this one."""
    command = [str(options.shop / "delay"), str(round(options.rtt * 1000 / 2)), str(port)]
    return int(spawn(command, cleanup)[1]) if options.rtt else port


def start_postgres(options: argparse.Namespace, clients: int, cleanup: ExitStack) -> Shop:
    postgres, ports = Postgres(options, cleanup), []
    for _ in range(FRONTENDS):
        ports.append(free_port())
        spawn([str(options.shop / "pgshop"), str(ports[-1])], cleanup, postgres.env)
    lines = [f"127.0.0.1:{ports[n % FRONTENDS]} {n} {n % options.items}" for n in range(clients)]
    files = postgres.work.glob("*/postmaster.pid")
    return Shop(lines, [[int(file.read_text().split()[0])] for file in files])


def post(url: str, path: str, body: object, token: str = "") -> dict[str, str]:
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    with DIRECT.open(Request(f"{url}/v1{path}", json.dumps(body).encode(), headers)) as response:
        return dict(json.load(response))


def sign_up(url: str, role: str, name: str) -> str:
    account = {"username": name, "password": "correct horse"}
    post(url, f"/{role}s", {**account, "display_name": name})
    return post(url, "/sessions", account)["token"]


def cluster_file(agora: str, options: argparse.Namespace, data: Path) -> str:
    """Five members is the standard cluster, whose ledger has one. With three, every group has three."""
    init = [agora, "init", f"--base-port={options.base_port}", f"--data={data}"]
    init.append(f"--financial={3 if options.members == 3 else 1}")
    text = output_of(subprocess.run(init, capture_output=True, text=True))
    if options.members == 3:
        text = re.sub(r'\[\[(customer|product)\]\]\nname = "\w+-[45]"\naddress = .*\n', "", text)
    # The other shop's bank declines nothing either.
    return re.sub(r"(?m)^approval_rate = .*", "approval_rate = 1.0", text)


def start_agora(agora: str, options: argparse.Namespace, clients: int, cleanup: ExitStack) -> Shop:
    work = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="agora-postgres-")))
    text = cluster_file(agora, options, work / "data")
    ports = {name: int(port) for name, port in re.findall(r'name = "(.*)"\naddress = ".*:(\d+)"', text)}
    nodes = [name for name in ports if not name.startswith(("buyer", "seller"))]
    proxies = {name: delayed(ports[name], options, cleanup) for name in nodes}
    machines = defaultdict(list)
    for name in ports:
        # Each node has its own file, with the other nodes behind their proxies.
        view = text
        for other in set(nodes) - {name} if name in nodes else ():
            view = view.replace(f':{ports[other]}"', f':{proxies[other]}"')
        (work / f"{name}.toml").write_text(view)
        command = [agora, "serve", f"--config={work / name}.toml", name]
        server = cleanup.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        cleanup.callback(server.kill)
        if name in nodes:
            machines[name.partition("-")[2] or "1"].append(server.pid)
    health = [agora, "health", f"--config={work / 'buyer-1.toml'}"]
    deadline = time.monotonic() + READY_TIMEOUT_S
    while (done := subprocess.run(health, capture_output=True, text=True)).returncode != 0:
        if time.monotonic() > deadline:
            output_of(done)
        time.sleep(0.2)
    sellers, buyers = (
        [f"http://127.0.0.1:{port}" for name, port in ports.items() if name.startswith(role)]
        for role in ("seller", "buyer")
    )
    seller = sign_up(sellers[0], "seller", "seller")
    listed = [post(sellers[0], "/items", {**ITEM, "name": f"Lamp {n}"}, seller) for n in range(options.items)]

    def client(n: int) -> str:
        url, item = buyers[n % len(buyers)], listed[n % len(listed)]["item_id"]
        return f"{urlsplit(url).netloc} {sign_up(url, 'buyer', f'buyer-{n}')} {item}"

    with ThreadPoolExecutor(FRONTENDS) as threads:
        lines = list(threads.map(client, range(clients)))
    return Shop(lines, list(machines.values()))


def processes() -> dict[int, tuple[int, float]]:
    """The parent of each process, and its CPU seconds with those of the children that have ended."""
    found = {}
    for file in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            columns = file.read_text().rpartition(")")[2].split()
            ticks = sum(map(int, columns[11:15]))
            found[int(file.parent.name)] = int(columns[1]), ticks / os.sysconf("SC_CLK_TCK")
    return found


def cpu_seconds(machines: list[list[int]]) -> list[float]:
    """A PostgreSQL server has a child process for each connection."""
    table = processes().items()
    return [
        sum(cpu for pid, (parent, cpu) in table if pid in servers or parent in servers)
        for servers in machines
    ]


Start = Callable[[argparse.Namespace, int, ExitStack], Shop]


def measure(start: Start, options: argparse.Namespace, clients: int) -> tuple[float, float]:
    """Checkouts or reads per second, and the busiest machine's CPU milliseconds for each."""
    # Or the previous run's deleted files would be written back during this one.
    os.sync()
    with ExitStack() as cleanup:
        shop = start(options, clients, cleanup)
        command = [str(options.shop / "shoppers"), str(options.seconds), options.op]
        before = cpu_seconds(shop.machines)
        run = subprocess.run(command, input="\n".join(shop.clients), capture_output=True, text=True)
        busiest = max(now - was for now, was in zip(cpu_seconds(shop.machines), before, strict=True))
    report = json.loads(output_of(run))
    return report["rate"], 1000 * busiest / report["total"]


def spread(values: Sequence[float], digits: int = 0) -> str:
    return f"{median(values):.{digits}f} ({min(values):.{digits}f}-{max(values):.{digits}f})"


def compare(options: argparse.Namespace, clients: int) -> str:
    other: Start = partial(start_agora, options.against) if options.against else start_postgres
    runs: dict[Start, list[tuple[float, float]]] = {partial(start_agora, options.agora): [], other: []}
    turns = list(runs)
    for _ in range(options.runs):
        for start in turns:
            runs[start].append(measure(start, options, clients))
        turns.reverse()
    cells = [str(clients)]
    for figure, digits in enumerate([0, 2]):
        ours, theirs = ([run[figure] for run in shop] for shop in runs.values())
        ratios = [our / their for our, their in zip(ours, theirs, strict=True)]
        cells += [spread(ours, digits), spread(theirs, digits), spread(ratios, 2)]
    return f"| {' | '.join(cells)} |"


def build_shop() -> Path:
    """Returns the directory of `pgshop`, `shoppers` and `delay`."""
    target = HERE.parents[2] / "target/postgres-shop"
    flags = ["--release", "--locked", f"--manifest-path={HERE / 'shop/Cargo.toml'}", f"--target-dir={target}"]
    output_of(subprocess.run(["cargo", "build", *flags], stdout=subprocess.PIPE, text=True))
    return target / "release"


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def find_postgres(given: Path | None) -> Path | None:
    # Debian keeps the server's programs off the PATH.
    debian = sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)
    candidates = [given] if given else [*map(Path, os.get_exec_path()), *debian]
    return next((at.resolve() for at in candidates if all((at / tool).is_file() for tool in TOOLS)), None)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--agora", default="agora", metavar="PROGRAM", help="the build to measure")
    parser.add_argument("--against", metavar="PROGRAM", help="another build, in place of PostgreSQL")
    parser.add_argument("--members", type=int, choices=[3, 5], default=5, help="of a database; default: 5")
    parser.add_argument("--op", choices=["checkout", "read"], default="checkout", help="default: checkout")
    parser.add_argument("--postgres", type=Path, metavar="DIR", help="the directory of initdb and psql")
    parser.add_argument("--clients", type=positive, nargs="+", default=[1, 64, 256], help="default: 1 64 256")
    parser.add_argument("--seconds", type=positive, default=10, help="of each run; default: 10")
    parser.add_argument("--runs", type=positive, default=3, help="default: 3")
    parser.add_argument("--rtt", type=positive, default=0, metavar="MS", help="between the database servers")
    parser.add_argument("--hot-item", action="store_true", help="all clients buy the same item")
    parser.add_argument("--base-port", type=positive, default=17000, help="of Agora; default: 17000")
    options = parser.parse_args()
    options.items = 1 if options.hot_item else ITEMS
    options.postgres = find_postgres(options.postgres)
    if not (options.postgres or options.against):
        parser.error(f"install PostgreSQL, or give --postgres the directory of {', '.join(TOOLS)}")
    programs = [options.agora, options.against or str(options.postgres / "postgres")]
    for program in programs:
        if not shutil.which(program):
            parser.error(f"{program} is not a program: put it on the PATH, or give its path")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options.shop = build_shop()
    for program in programs:
        version = output_of(subprocess.run([program, "--version"], capture_output=True, text=True))
        print(f"{shutil.which(program)}: {version.strip()}")
    print(f"Databases of {options.members} members, {options.rtt} ms apart")
    print(f"The median of {options.runs} runs of {options.seconds} s, and their range\n")
    other = "the other build" if options.against else "PostgreSQL"
    print(f"| clients | {options.op}s/s: Agora | {other} | ratio ", end="")
    print(f"| busiest machine's CPU ms for each: Agora | {other} | ratio |")
    print("|---:" * 7 + "|", flush=True)
    for clients in options.clients:
        print(compare(options, clients), flush=True)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
    except OSError as error:
        sys.exit(str(error))
