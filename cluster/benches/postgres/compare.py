#!/usr/bin/env python3
"""Measures checkouts per second on Agora and on PostgreSQL, in alternating runs, and prints the ratio.

Each run has a new cluster on loopback. PostgreSQL has a primary, four standbys and quorum commit.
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
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from statistics import median

HERE = Path(__file__).resolve().parent
TOOLS = ("initdb", "pg_basebackup", "pg_ctl", "pgbench", "psql")
STANDBYS = 4
ITEMS = 32
WARMUP_S = 2
READY_TIMEOUT_S = 60
# PostgreSQL refuses to run as root.
USER = "nobody" if os.geteuid() == 0 else None


def output_of(done: subprocess.CompletedProcess[str]) -> str:
    if done.returncode != 0:
        sys.exit(f"{done.args[0]} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


class Postgres:
    def __init__(self, programs: Path, clients: int, cleanup: ExitStack) -> None:
        self.programs, self.cleanup = programs, cleanup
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
            f"max_connections = {max(100, clients + 10)}\n"
            f"synchronous_standby_names = 'ANY {STANDBYS // 2} (*)'\n"
        )
        self.start("primary", port)
        for name in (f"standby-{n}" for n in range(STANDBYS)):
            self.run("pg_basebackup", "--write-recovery-conf", "--checkpoint=fast", "--pgdata", name)
            self.start(name, free_port())
        deadline = time.monotonic() + READY_TIMEOUT_S
        while (
            int(self.sql("select count(*) from pg_stat_replication where sync_state = 'quorum'")) < STANDBYS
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


def measure_postgres(options: argparse.Namespace, clients: int) -> float:
    flags = ["--no-vacuum", "--protocol=prepared", "--file=-", f"--client={clients}"]
    flags += [f"--jobs={os.cpu_count()}", f"--define=items={1 if options.hot_item else ITEMS}"]
    script = (HERE / "checkout.sql").read_text()
    with ExitStack() as cleanup:
        postgres = Postgres(options.postgres, clients, cleanup)
        postgres.run("pgbench", *flags, f"--time={WARMUP_S}", stdin=script)
        report = postgres.run("pgbench", *flags, f"--time={options.seconds}", stdin=script)
    return float(re.findall(r"^tps = ([\d.]+)", report, re.MULTILINE)[-1])


def measure_agora(options: argparse.Namespace, clients: int) -> float:
    command = [options.agora, "bench", "load", "--target=rest", "--op=checkout", "--json=-"]
    command += [f"--clients={clients}", f"--warmup={WARMUP_S}", f"--seconds={options.seconds}"]
    command += ["--hot-item"] if options.hot_item else []
    report = json.loads(output_of(subprocess.run(command, capture_output=True, text=True)))
    if report["errors"]:
        sys.exit(f"calls failed: {report['error_kinds']}")
    return float(report["purchases_per_s"])


def spread(values: list[float], digits: int = 0) -> str:
    return f"{median(values):.{digits}f} ({min(values):.{digits}f}-{max(values):.{digits}f})"


def compare(options: argparse.Namespace, clients: int) -> str:
    agora: list[float] = []
    postgres: list[float] = []
    turns: list[tuple[Callable[[argparse.Namespace, int], float], list[float]]]
    turns = [(measure_agora, agora), (measure_postgres, postgres)]
    for _ in range(options.runs):
        for measure, rates in turns:
            # Or the previous run's deleted files would be written back during this one.
            os.sync()
            rates.append(measure(options, clients))
        turns.reverse()
    ratios = [ours / theirs for ours, theirs in zip(agora, postgres, strict=True)]
    return f"| {clients} | {spread(agora)} | {spread(postgres)} | {spread(ratios, 2)} |"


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
    parser.add_argument("--agora", default="agora", metavar="PROGRAM", help="a release build")
    parser.add_argument("--postgres", type=Path, metavar="DIR", help="the directory of initdb and pgbench")
    parser.add_argument("--clients", type=positive, nargs="+", default=[1, 64], help="default: 1 64")
    parser.add_argument("--seconds", type=positive, default=10, help="of each run; default: 10")
    parser.add_argument("--runs", type=positive, default=3, help="default: 3")
    parser.add_argument("--hot-item", action="store_true", help="all clients buy the same item")
    options = parser.parse_args()
    options.postgres = find_postgres(options.postgres)
    if not options.postgres:
        parser.error(f"install PostgreSQL, or give --postgres the directory of {', '.join(TOOLS)}")
    if not shutil.which(options.agora):
        parser.error(f"{options.agora} is not a program: put it on the PATH, or use --agora")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for program in (options.agora, options.postgres / "pgbench"):
        subprocess.run([program, "--version"], check=True)
    print(f"Checkouts/s: the median of {options.runs} runs of {options.seconds} s, and their range\n")
    print("| clients | Agora | PostgreSQL | ratio |\n|---:|---:|---:|---:|", flush=True)
    for clients in options.clients:
        print(compare(options, clients), flush=True)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
    except OSError as error:
        sys.exit(str(error))
