#!/usr/bin/env python3
"""Stands in for `docker compose up|stop|run|cp`, on the services that compose.py has prepared in HOME."""

import argparse
import json
import os
import signal
import subprocess
import sys
from functools import partial
from itertools import filterfalse
from pathlib import Path

from harness import Manifest, run, until

WORK = Path.home()


def command_line(
    service: Manifest, entrypoint: str | None = None, command: list[str] | None = None
) -> list[str]:
    default = [] if entrypoint else service["command"]
    return [
        *service["enter"],
        *([entrypoint] if entrypoint else service["entrypoint"]),
        *(command or default),
    ]


def running_pid(name: str) -> int | None:
    try:
        pid = int((WORK / f"{name}.pid").read_text())
        # The command line can't tell a zombie, since it is also empty during an exec.
        return None if "\nState:\tZ" in Path(f"/proc/{pid}/status").read_text() else pid
    except OSError:
        return None


def complete_dependencies(services: Manifest, names: list[str]) -> None:
    for name in {it for user in names for it in services[user].get("depends_on", {})}:
        run(*command_line(services[name]))


def up(services: Manifest) -> None:
    servers = [name for name, service in services.items() if service.get("restart") == "unless-stopped"]
    complete_dependencies(services, servers)
    for name in filterfalse(running_pid, servers):
        with (WORK / f"{name}.log").open("a") as log:
            process = subprocess.Popen(command_line(services[name]), stdout=log, stderr=log)
        (WORK / f"{name}.pid").write_text(str(process.pid))
    for name in servers:
        until(f"{name} is healthy", partial(is_healthy, name, services[name]))


def is_healthy(name: str, service: Manifest) -> bool:
    if not running_pid(name):
        sys.exit(f"{name} exited: {(WORK / f'{name}.log').read_text()[-500:]}")
    if "healthcheck" not in service:
        return True
    kind, *check = service["healthcheck"]["test"]
    assert kind == "CMD"
    return subprocess.run([*service["enter"], *check], capture_output=True, check=False).returncode == 0


def stop(names: list[str]) -> None:
    for pid in filter(None, map(running_pid, names)):
        os.kill(pid, signal.SIGTERM)
    until("the services have stopped", lambda: not any(map(running_pid, names)))
    for name in names:
        (WORK / f"{name}.pid").unlink(missing_ok=True)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("compose", choices=["compose"])
    verbs = parser.add_subparsers(dest="verb", required=True)
    starting, stopping, running, copying = map(verbs.add_parser, ("up", "stop", "run", "cp"))
    starting.add_argument("--build", action="store_true")
    starting.add_argument("--wait", action="store_true", required=True)
    stopping.add_argument("services", nargs="*")
    for flag in ("--rm", "-T", "--no-deps"):
        running.add_argument(flag, action="store_true")
    running.add_argument("--entrypoint")
    running.add_argument("service")
    running.add_argument("command", nargs=argparse.REMAINDER)
    copying.add_argument("source")
    copying.add_argument("directory", type=Path)
    return parser.parse_args()


def main() -> None:
    arguments, services = parse(), json.loads((WORK / "services.json").read_text())
    match arguments.verb:
        case "up":
            up(services)
        case "stop":
            stop(arguments.services or list(services))
        case "run":
            if not arguments.no_deps:
                complete_dependencies(services, [arguments.service])
            command = command_line(services[arguments.service], arguments.entrypoint, arguments.command)
            os.execvp(command[0], command)
        case "cp":
            name, path = arguments.source.split(":")
            pack = [*services[name]["enter"], "tar", "-cC", str(Path(path).parent), Path(path).name]
            archive = subprocess.run(pack, stdout=subprocess.PIPE, check=True).stdout
            subprocess.run(["tar", "-xoC", arguments.directory], input=archive, check=True)


if __name__ == "__main__":
    main()
