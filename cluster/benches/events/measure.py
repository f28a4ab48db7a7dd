#!/usr/bin/env python3
"""Measures the feed of order events on standard clusters on loopback.

First the time from a purchase's response to its event at a listener, beside that of a REST read. Then the
checkout rate with idle listeners, in alternating runs with a cluster that has none.
"""

import argparse
import asyncio
import json
import os
import resource
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from statistics import median, quantiles
from typing import Any, Self
from urllib.parse import urlsplit

CARD = {"name": "Ada", "number": "4111111111111111", "expiry": "12/2099", "security_code": "737"}
ITEM = {"name": "Lamp", "category": 1, "keywords": [], "condition": "new", "price": "1.00", "quantity": 10**9}
# A session may make only so many requests a second, and a seller may have only so many listeners.
LISTENERS_PER_SELLER = 50


@dataclass
class Cluster:
    program: str
    data: str
    buyers: list[str]
    sellers: list[str]


@dataclass
class Connection:
    """One keep-alive connection. It is bare, so that the client adds little to a latency."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    token: str

    @classmethod
    async def open(cls, url: str, token: str = "") -> Self:
        address = urlsplit(url)
        return cls(*await asyncio.open_connection(address.hostname, address.port), token)

    async def send(self, method: str, path: str, body: object = None, accept: str = "*/*") -> tuple[int, int]:
        """Returns the response's status, and the length of its body unless that is chunked."""
        data = "" if body is None else json.dumps(body)
        self.writer.write(
            f"{method} /v1{path} HTTP/1.1\r\nHost: agora\r\nAuthorization: Bearer {self.token}\r\n"
            f"Accept: {accept}\r\nContent-Type: application/json\r\n"
            f"Content-Length: {len(data)}\r\n\r\n{data}".encode()
        )
        status, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        headers = dict(line.lower().split(": ", 1) for line in lines)
        return int(status.split()[1]), int(headers.get("content-length", 0))

    async def call(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        """Returns nothing for a declined card."""
        status, length = await self.send(method, path, body)
        answer = json.loads(await self.reader.readexactly(length))
        if status >= 300 and status != 402:
            sys.exit(f"{method} {path}: {answer}")
        return {} if status == 402 else dict(answer)

    async def listen(self) -> None:
        status, _ = await self.send("GET", "/events?cursor=now", accept="text/event-stream")
        if status != 200:
            sys.exit(f"a listener got {status}")
        # A stream that was refused has only a comment.
        first = await self.reader.readuntil(b": ")
        if not first.endswith(b"id: "):
            sys.exit(f"a listener got {await self.reader.readline()!r}")

    async def next_event_at(self) -> float:
        await self.reader.readuntil(b"event: sale.paid")
        return time.perf_counter()


async def sign_up(url: str, role: str, name: str) -> Connection:
    user, account = await Connection.open(url), {"username": name, "password": "correct horse"}
    await user.call("POST", f"/{role}s", {**account, "display_name": name})
    user.token = (await user.call("POST", "/sessions", account))["token"]
    return user


@asynccontextmanager
async def new_cluster(program: str, base_port: int) -> AsyncIterator[Cluster]:
    # Or the previous run's deleted files would be written back during this one.
    os.sync()
    with tempfile.TemporaryDirectory(prefix="agora-events-") as data:
        flags = ["--json", f"--data={data}", f"--base-port={base_port}"]
        up = await asyncio.create_subprocess_exec(program, "up", *flags, stdout=asyncio.subprocess.PIPE)
        try:
            assert up.stdout
            endpoints = json.loads(await up.stdout.readline() or sys.exit(f"{program} up failed"))
            yield Cluster(program, data, endpoints["buyer"], endpoints["seller"])
        finally:
            if up.returncode is None:
                up.terminate()
            await up.wait()


async def latencies_ms(cluster: Cluster, seconds: int) -> tuple[float, float]:
    """The p99 of an event and of a read. An event that overtakes the purchase's response counts as 0."""
    seller = await sign_up(cluster.sellers[0], "seller", "mina")
    buyer = await sign_up(cluster.buyers[0], "buyer", "ada")
    item = (await seller.call("POST", "/items", ITEM))["item_id"]
    await seller.listen()
    events, reads = [], []
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        began = time.perf_counter()
        await buyer.call("GET", f"/items/{item}")
        reads.append(time.perf_counter() - began)
        await buyer.call("POST", "/cart/items", {"item_id": item, "quantity": 1})
        event = asyncio.create_task(seller.next_event_at())
        while not await buyer.call("POST", "/purchases", {"card": CARD}):
            pass
        acknowledged = time.perf_counter()
        events.append(max(0.0, await event - acknowledged))
    return 1000 * quantiles(events, n=100)[-1], 1000 * quantiles(reads, n=100)[-1]


async def checkouts_per_s(cluster: Cluster, listeners: int, seconds: int) -> float:
    streams, token = [], ""
    for number in range(listeners):
        url = cluster.sellers[number % len(cluster.sellers)]
        if number % LISTENERS_PER_SELLER == 0:
            token = (await sign_up(url, "seller", f"idle-{number}")).token
        streams.append(await Connection.open(url, token))
        await streams[-1].listen()
    flags = ["--target=rest", "--op=checkout", "--json=-", f"--data={cluster.data}", f"--seconds={seconds}"]
    load = await asyncio.create_subprocess_exec(
        cluster.program,
        "bench",
        "load",
        *flags,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    report, errors = await load.communicate()
    for stream in streams:
        # Each has had only comments. The last chunk would mean that it ended during the run.
        if b"\r\n0\r\n\r\n" in await stream.reader.read(1 << 16):
            sys.exit("a listener's stream has ended")
        stream.writer.close()
    return float(json.loads(report or sys.exit(errors.decode()))["purchases_per_s"])


def print_row(name: str, pairs: list[tuple[float, float]], digits: int) -> None:
    columns = [*zip(*pairs, strict=True), [first / second for first, second in pairs]]
    cells = (
        f"{median(it):.{places}f} ({min(it):.{places}f}-{max(it):.{places}f})"
        for it, places in zip(columns, [digits, digits, 2], strict=True)
    )
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


async def measure(options: argparse.Namespace) -> None:
    print("| | measured | compared with | ratio |\n|---|---:|---:|---:|", flush=True)
    pairs = []
    for _ in range(options.runs):
        async with new_cluster(options.agora, options.base_port) as cluster:
            pairs.append(await latencies_ms(cluster, options.seconds))
    print_row("p99 of an event and of a read, ms", pairs, 1)
    pairs, sides = [], [(options.agora, options.listeners), (options.against or options.agora, 0)]
    for run in range(options.runs):
        rates = [0.0, 0.0]
        for side in (run % 2, 1 - run % 2):
            program, listeners = sides[side]
            async with new_cluster(program, options.base_port) as cluster:
                rates[side] = await checkouts_per_s(cluster, listeners, options.seconds)
        pairs.append((rates[0], rates[1]))
    print_row(f"checkouts/s with {options.listeners} idle listeners and with none", pairs, 0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--agora", default="agora", metavar="PROGRAM", help="a release build")
    parser.add_argument("--against", metavar="PROGRAM", help="another build, for the runs without listeners")
    parser.add_argument("--listeners", type=int, default=1000, help="default: 1000")
    parser.add_argument("--seconds", type=int, default=10, help="of each run; default: 10")
    parser.add_argument("--runs", type=int, default=3, help="default: 3")
    parser.add_argument("--base-port", type=int, default=21000, help="default: 21000")
    options = parser.parse_args()
    if min(options.seconds, options.runs) < 1:
        parser.error("--seconds and --runs must be at least 1")
    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))
    asyncio.run(measure(options))


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
    except OSError as error:
        sys.exit(str(error))
