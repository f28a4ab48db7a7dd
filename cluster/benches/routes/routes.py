#!/usr/bin/env python3
"""Times every REST route and the operator's commands in a small shop and in a large one.

It names those whose time grows faster than their result. One seller has all the items and sales, and few
buyers the orders, so that no list is short. Each group has one node.
"""

import argparse
import http.client
import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from statistics import mean
from typing import Any
from urllib.parse import quote, urlsplit

sys.path.append(str(Path(__file__).resolve().parents[1] / "postgres"))
from compare import build_shop, output_of, positive, sign_up, spawn

BUYERS = 64
ROWS_PER_FILE = 250_000
PASSWORD = "correct horse"
CARD = {"name": "Ada", "number": "4111111111111111", "expiry": "12/2099", "security_code": "737"}
COLOURS = ["red", "green", "blue", "black", "white", "brass", "oak"]
THINGS = ["lamp", "chair", "table", "shelf", "mug", "rug", "clock", "vase", "stool", "sofa", "towel"]
# Less growth than this is noise, or cache misses.
GROWTH_NAMED = 3

Json = dict[str, Any]
# For each name, the milliseconds and the result's bytes of each call.
Times = dict[str, list[tuple[float, int]]]


def title(n: int) -> str:
    return f"The {COLOURS[n % len(COLOURS)]} {THINGS[n % len(THINGS)]} {n}"


def row(n: int) -> str:
    return f"{title(n)},S-{n},Room {n % 100},{THINGS[n % len(THINGS)]},{1 + n * 7919 % 1000}.99,100000000\n"


def sheet(numbers: range | list[int]) -> str:
    return "Title,SKU,Category,Tags,Price,Stock\n" + "".join(map(row, numbers))


@dataclass
class User:
    role: str
    url: str
    token: str
    times: Times

    def call(self, route: str, *ids: object, query: str = "", body: object = None, kind: str = "") -> Json:
        """`route` is a method and a path as in OpenAPI, whose parameters are `ids`."""
        method, path = re.sub(r"{\w+}", "{}", route).format(*ids).split()
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        if body is not None:
            headers["Content-Type"] = "text/csv" if isinstance(body, str) else "application/json"
        data = body if body is None or isinstance(body, str) else json.dumps(body)
        connection = http.client.HTTPConnection(urlsplit(self.url).netloc)
        connection.connect()
        began = time.perf_counter()
        connection.request(method, f"/v1{path}?{query}", data, headers)
        response = connection.getresponse()
        answer = response.read()
        took_ms = 1000 * (time.perf_counter() - began)
        connection.close()
        if response.status >= 300:
            sys.exit(f"{method} {path}?{query}: {answer.decode()}")
        self.times[f"{self.role} {route}{kind and ', '}{kind}"].append((took_ms, len(answer)))
        return dict(json.loads(answer or "{}"))


@dataclass
class Shop:
    agora: str
    work: Path
    urls: dict[str, str]
    draw: random.Random
    items: int
    times: Times = field(default_factory=lambda: defaultdict(list))
    names: Iterator[int] = field(default_factory=count)
    orders: int = 0

    def run(self, line: str, kind: str = "", reads_all: bool = False) -> None:
        """Runs a command. Its result is its output, or all items and orders if its job is to handle them."""
        words = line.split()
        with tempfile.TemporaryFile(dir=self.work) as output:
            began = time.perf_counter()
            command = [self.agora, *words]
            done = subprocess.run(command, cwd=self.work, stdout=output, stderr=subprocess.PIPE, text=True)
            took_ms, size = 1000 * (time.perf_counter() - began), output.tell()
        if done.returncode != 0:
            sys.exit(f"{' '.join(command)} failed: {done.stderr}")
        size = self.items + self.orders if reads_all else size
        self.times[f"agora {words[0]} {kind}".strip()].append((took_ms, size))

    def user(self, role: str, name: str) -> User:
        user = User(role, self.urls[role], "", self.times)
        user.token = user.call("POST /sessions", body={"username": name, "password": PASSWORD})["token"]
        return user

    def new_user(self, role: str) -> tuple[str, User]:
        name = f"user{next(self.names)}"
        account = {"username": name, "password": PASSWORD, "display_name": name}
        User(role, self.urls[role], "", self.times).call(f"POST /{role}s", body=account)
        return name, self.user(role, name)

    def fill(self, shoppers: Path) -> list[str]:
        """Lists the items, makes as many orders, and returns the names of buyers who have many."""
        seller = [
            self.agora,
            "seller",
            f"--server={self.urls['seller']}",
            f"--session-file={self.work}/session",
        ]
        for start in range(0, self.items, ROWS_PER_FILE):
            (self.work / "items.csv").write_text(sheet(range(start, min(self.items, start + ROWS_PER_FILE))))
            for words in (["login", "seller"], ["import", str(self.work / "items.csv")]):
                output_of(subprocess.run([*seller, *words], capture_output=True, text=True))
        seconds, names = 1, []
        wares = self.user("seller", "seller").call("GET /items", query=f"limit={BUYERS}")["items"]
        while self.orders < self.items:
            buyers = [self.new_user("buyer") for _ in wares]
            address, names = urlsplit(self.urls["buyer"]).netloc, [name for name, _ in buyers]
            lines = [
                f"{address} {user.token} {it['item_id']}" for (_, user), it in zip(buyers, wares, strict=True)
            ]
            command = [str(shoppers), str(seconds), "checkout"]
            done = subprocess.run(command, input="\n".join(lines), capture_output=True, text=True)
            report = json.loads(output_of(done))
            self.orders += report["total"]
            seconds = max(1, round((self.items - self.orders) / report["rate"]))
        return names

    def words(self) -> str:
        """Up to six words of different items, each cut anywhere."""
        numbers = [self.draw.randrange(self.items) for _ in range(self.draw.randint(1, 6))]
        words = [self.draw.choice([*title(n).split(), f"S-{n}", f"s{n}", str(n)]) for n in numbers]
        return quote(" ".join(word[: self.draw.randint(1, len(word))] for word in words))


def search(shop: Shop, seller: User, buyer: User) -> None:
    draw = shop.draw
    plain, price = f"q={draw.choice(COLOURS)}+{draw.choice(THINGS)}", draw.randint(1, 1000)
    for kind, query in {
        "two words": plain,
        "keyword": f"keyword={draw.choice(THINGS)}&keyword={draw.choice(COLOURS)}",
        "`s t 1 2 3 4`": "q=s+t+1+2+3+4",
        "random prefixes": f"q={shop.words()}",
        "two words by price": f"{plain}&sort={draw.choice(['price', '-price'])}",
        "random prefixes by price": f"q={shop.words()}&sort=price",
        "a range of prices": f"{plain}&min_price={price}&max_price={price + draw.choice([0, 1, 50])}",
        "a condition": f"{plain}&condition=used",
    }.items():
        buyer.call("GET /items", query=query, kind=kind)
    seller.call("GET /items")
    seller.call("GET /items", query=f"q=S-{draw.randrange(shop.items)}", kind="a SKU")
    seller.call("GET /items", query=f"q={shop.words()}", kind="random prefixes")
    for query in ("", "update=true&stock=keep"):
        body = sheet([draw.randrange(shop.items)])
        seller.call("POST /import-plan", query=query, body=body, kind=f"one row {query}".strip())


def trade(shop: Shop, seller: User, buyer: User) -> str:
    """Returns the id of an order that is paid."""
    new = {"name": f"Lamp {next(shop.names)}", "category": 1, "keywords": [], "condition": "new"}
    item = seller.call("POST /items", body={**new, "price": "1.00", "quantity": 9})["item_id"]
    seller.call("PATCH /items/{item_id}", item, body={"price": "2.00", "title": "A new lamp"})
    seller.call("POST /items/{item_id}/units", item, body={"delta": 1})
    seller_id = seller.call("GET /items/{item_id}", item)["seller_id"]
    buyer.call("GET /items/{item_id}", item)
    line = {"item_id": item, "quantity": 1}
    buyer.call("POST /cart/items", body=line)
    for route in ("GET /cart", "PUT /saved-cart", "GET /saved-cart"):
        buyer.call(route)
    buyer.call("DELETE /cart/items/{item_id}", item)
    buyer.call("DELETE /cart")
    orders = []
    for _ in range(3):
        buyer.call("POST /cart/items", body=line)
        orders.append(buyer.call("POST /purchases", body={"card": CARD})["purchase_id"])
    paid, cancelled, shipped = orders
    buyer.call("GET /purchases")
    buyer.call("GET /purchases/{purchase_id}", paid)
    buyer.call("POST /purchases/{purchase_id}/lines/{item_id}/cancel", cancelled, item)
    buyer.call("PUT /items/{item_id}/feedback", item, body={"vote": "up"})
    sale = "/sales/{purchase_id}/{item_id}"
    seller.call(f"POST {sale}/ship", shipped, item, body={})
    seller.call(f"PATCH {sale}", shipped, item, body={"tracking": "T1"})
    seller.call(f"POST {sale}/refund", shipped, item, body={})
    seller.call(f"GET {sale}", shipped, item)
    for kind, query in {"": "", "refunded": "status=refunded", "an order": f"purchase_id={paid}"}.items():
        seller.call("GET /sales", query=query, kind=kind)
    seller.call("GET /events")
    seller.call("GET /rating")
    seller.call("DELETE /items/{item_id}", item)
    for user in (seller, buyer):
        user.call("GET /sellers/{id}/rating", seller_id)
        user.call("GET /categories")
        user.call("GET /amount", query="text=1.50")
    return str(paid)


def come_and_go(shop: Shop, role: str) -> None:
    name, user = shop.new_user(role)
    user.call("DELETE /session")
    shop.user(role, name).call("DELETE /sessions")
    shop.user(role, name).call("PUT /password", body={"current_password": PASSWORD, "new_password": PASSWORD})
    shop.user(role, name).call("POST /account/close", body={"password": PASSWORD})


def operate(shop: Shop, order: str, buyer: str) -> None:
    for line in ("status", "health", "logs", "rotate-jwt-key", "inspect product-1", f"order {order}"):
        shop.run(line)
    shop.run(f"refund --yes {order}")
    for command in ("account", "disable-account", "enable-account"):
        shop.run(f"{command} buyer {buyer}", "buyer")
        shop.run(f"{command} seller seller", "seller", reads_all=command != "account")
    shop.run(f"reset-password buyer {buyer}")
    for table in ("items", "accounts", "purchases", "charges", "refunds"):
        shop.run(f"export {table}", table)
    for line in ("audit", "backup shop.bak", "restore shop.bak --data=restored"):
        shop.run(line, reads_all=True)
    for group in ("customer", "product"):
        # A group may only shrink to three.
        for line in [f"add-node {group}"] * 3 + [f"restart {group}-2", f"replace-node {group}-3"]:
            shop.run(line, group, reads_all=True)
        shop.run(f"remove-node {group}-4", group)
    shop.run("stop")
    shop.run("recover product --into=recovered", reads_all=True)


def start(size: int, options: argparse.Namespace, cleanup: ExitStack) -> Shop:
    work = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="agora-routes-")))
    init = [options.agora, "init", f"--base-port={options.base_port}", f"--data={work / 'data'}"]
    text = output_of(subprocess.run(init, capture_output=True, text=True))
    text = re.sub(r'\[\[\w+\]\]\nname = "\w+-[2-5]"\naddress = .*\n', "", text)
    text = re.sub(r"(?m)^client_requests_per_s = .*", "client_requests_per_s = 100000", text)
    (work / "cluster.toml").write_text(re.sub(r"(?m)^approval_rate = .*", "approval_rate = 1.0", text))
    ready = json.loads(
        spawn([options.agora, "up", "--json", f"--config={work / 'cluster.toml'}"], cleanup)[1]
    )
    sign_up(ready["seller"][0], "seller", "seller")
    urls = {role: ready[role][0] for role in ("seller", "buyer")}
    return Shop(options.agora, work, urls, random.Random(options.seed), size)


def measure(shop: Shop, options: argparse.Namespace) -> Times:
    regular = shop.fill(options.shop / "shoppers")[0]
    print(f"{shop.items} items, {shop.orders} orders", flush=True)
    shop.times = defaultdict(list)
    seller, buyer = shop.user("seller", "seller"), shop.user("buyer", regular)
    for _ in range(options.rounds):
        search(shop, seller, buyer)
        order = trade(shop, seller, buyer)
    for user in (seller, buyer):
        come_and_go(shop, user.role)
        connection = http.client.HTTPConnection(urlsplit(user.url).netloc)
        connection.request("GET", "/openapi.json")
        for path, methods in json.load(connection.getresponse())["paths"].items():
            names = [f"{user.role} {method.upper()} {path[3:]}" for method in methods if path[:4] == "/v1/"]
            if missing := set(names) - {name.partition(",")[0] for name in shop.times}:
                sys.exit(f"not timed: {missing}")
    operate(shop, order, regular)
    return dict(shop.times)


def report(small: Times, large: Times) -> None:
    """Growth is that of the mean time, less that of the result. The worst come first."""

    def growth(name: str) -> float:
        took, size = (
            mean(it[at] for it in large[name]) / (mean(it[at] for it in small[name]) or 1) for at in (0, 1)
        )
        return took / max(1, size)

    print("\n| | small: mean ms | large: mean ms | slowest | growth |\n|---|---:|---:|---:|---:|")
    names = sorted(large, key=growth, reverse=True)
    for name in names:
        before, after = ([took for took, _ in times[name]] for times in (small, large))
        print(f"| {name} | {mean(before):.2f} | {mean(after):.2f} | {max(after):.1f} | {growth(name):.1f} |")
    print(
        "\nGrow faster than their result:",
        "; ".join(it for it in names if growth(it) > GROWTH_NAMED) or "none",
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--agora", default="agora", metavar="PROGRAM", help="the build to measure")
    parser.add_argument(
        "--sizes", type=positive, nargs=2, default=[10_000, 1_000_000], help="items and orders"
    )
    parser.add_argument("--rounds", type=positive, default=100, help="calls of each route; default: 100")
    parser.add_argument("--seed", type=int, default=1, help="of the queries; default: 1")
    parser.add_argument("--base-port", type=positive, default=17000, help="default: 17000")
    options = parser.parse_args()
    if not BUYERS <= options.sizes[0] < options.sizes[1]:
        parser.error(f"the sizes must rise, from at least {BUYERS}")
    program = shutil.which(options.agora) or parser.error(f"{options.agora} is not a program")
    options.agora = os.path.abspath(program)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options.shop = build_shop()
    print(output_of(subprocess.run([program, "--version"], capture_output=True, text=True)), end="")
    os.environ.update(AGORA_PASSWORD=PASSWORD, AGORA_NEW_PASSWORD=PASSWORD)
    results = []
    for size in options.sizes:
        with ExitStack() as cleanup:
            results.append(measure(start(size, options, cleanup), options))
    report(*results)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
