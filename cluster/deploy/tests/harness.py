"""What every test needs: commands, polling, and a network namespace of its own."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

Manifest = dict[str, Any]

DEPLOY = Path(__file__).resolve().parents[1]
REPOSITORY = DEPLOY.parents[1]


def run(*command: str | Path, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=900, check=False)
    if done.returncode:
        raise RuntimeError(f"{command[-8:]} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def shell(line: str) -> str:
    return run("bash", "-euo", "pipefail", "-c", line)


def documented(line: str, **placeholders: str) -> str:
    """Returns a command line with its placeholders filled in, provided that the manual has it."""
    pages = (REPOSITORY / f"docs/{name}.md" for name in ("deployment", "operations"))
    assert any(line in page.read_text() for page in pages), f"not in the manual: {line}"
    for placeholder, value in placeholders.items():
        line = line.replace(placeholder, value)
    return line


def typed(*lines: str, **placeholders: str) -> str:
    return shell("\n".join(documented(line, **placeholders) for line in lines))


@contextmanager
def refused(cause: str) -> Iterator[None]:
    """Expects a command to fail, and to name this cause."""
    try:
        yield
    except RuntimeError as error:
        assert cause in str(error).partition("\n")[2], error
    else:
        raise AssertionError(f"not refused: {cause}")


def get(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=5) as response:
        return str(response.read(), "utf-8")


def until(what: str, check: Callable[[], object], seconds: float = 120) -> None:
    deadline, failure = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            if check():
                return
        except (OSError, RuntimeError) as error:
            failure = error
        time.sleep(0.5)
    raise TimeoutError(what) from failure


@contextmanager
def isolated(*tools: str) -> Iterator[tuple[Path, ExitStack]]:
    """Re-executes the test in a new network namespace. Yields its directory, which is also HOME."""
    if missing := [tool for tool in ("agora", "ip", "nft", "unshare", *tools) if not shutil.which(tool)]:
        sys.exit(f"not on the PATH: {', '.join(missing)}")
    if os.geteuid() != 0:
        sys.exit("network namespaces need root")
    if os.environ.get("ISOLATED_PID") != str(os.getpid()):
        os.environ["ISOLATED_PID"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-B", *sys.argv])
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.umask(0o022)
    work = Path(tempfile.mkdtemp(prefix="agora-deploy-"))
    print(f"logs, kept on failure: {work}", flush=True)
    # A copy, so that a build meanwhile changes nothing.
    (work / "bin").mkdir()
    shutil.copy(shutil.which("agora") or "", work / "bin")
    os.environ.update(HOME=str(work), PATH=f"{work}/bin:{os.environ['PATH']}", no_proxy="*", NO_PROXY="*")
    with ExitStack() as cleanup:
        yield work, cleanup
    shutil.rmtree(work)
