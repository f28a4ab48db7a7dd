#!/usr/bin/env python3
"""Terminates each restore script at each of its forks. It must exit, so that it can run again."""

import itertools
import os
import signal
import subprocess
import tempfile
from pathlib import Path

from harness import DEPLOY

# Stands in for kubectl and docker. Its archive is larger than a pipe's buffer, so writing it needs a reader.
ENGINE = """#!/bin/sh
case "$*" in
*"get statefulsets"*) echo "agora-customer 1 gate" ;;
*-mindepth*) echo agora-customer-0 ;;
*-czf*) head -c 2000000 /dev/zero ;;
*install-data.sh*) cat >/dev/null ;;
esac
"""


def terminate_at(fork: int, command: list[str]) -> int:
    """Returns the exit status, which is 0 if the command has fewer forks."""
    forks = "clone,clone3,?fork"
    strace = ["strace", "-o", os.devnull, "-e", f"inject={forks}:signal=TERM:when={fork}"]
    with subprocess.Popen(
        strace + command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True
    ) as process:
        try:
            return process.wait(timeout=30)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            raise AssertionError(f"{command[0]} hangs if terminated at fork {fork}") from None


def interrupt_everywhere(script: str, *arguments: str) -> None:
    for fork in itertools.count(1):
        status = terminate_at(fork, [str(DEPLOY / script), *arguments])
        if status == 0:
            assert fork > 1, f"no signal reached {script}"
            print(f"ok: {script} exits if terminated at any of its {fork - 1} forks", flush=True)
            return
        assert status == -signal.SIGTERM, f"{script} exited with {status} at fork {fork}"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        for name in ("kubectl", "docker"):
            engine = Path(directory, name)
            engine.write_text(ENGINE)
            engine.chmod(0o755)
        os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
        interrupt_everywhere("helm/restore.sh", "agora", "shop", os.devnull)
        interrupt_everywhere("compose/restore.sh", os.devnull)
