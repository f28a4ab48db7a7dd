"""Runs schemathesis against the /openapi.json of a seller and a buyer frontend, in a shop with some orders.

Usage: conformance.py SELLER_URL BUYER_URL

Schemathesis imports this file too, for its hooks. All of its checks run.
"""

import json
import os
import subprocess
import sys
import tempfile
import urllib.request
import uuid
from pathlib import Path
from typing import Any

import schemathesis
from schemathesis.core.failures import Failure
from schemathesis.openapi.checks import RejectedPositiveData

Case = schemathesis.Case[Any]

SECONDS_EACH = 55
PASSWORD = "correct horse"
CARD = {"name": "Z", "number": "4" * 16, "expiry": "12/2099", "security_code": "737"}
# These end sessions, or lock an account by guessing its password.
DISRUPTIVE = "^/v1/(sessions?|password|account/close)$"
# The rules that OpenAPI cannot state, by the code or words of their refusal. Only these may refuse a valid request.
UNSTATABLE = [
    # These depend on earlier requests, or on the date.
    "idempotency_key_reused",
    "card.expiry must be this month or a later one",
    # Only the server can make a cursor.
    "this is not the next_cursor",
    "a next_cursor of your own feed",
    # These relate two values.
    "max_price must not be below min_price",
    "expected_lines must name each item once",
]
# These exist to judge free text: an amount as people write it, and a CSV file with its columns and encoding.
JUDGES = {"/v1/amount": "invalid_field", "/v1/import-plan": "malformed_request"}
CONFIG = """
seed = 1
request-timeout = 60
continue-on-failure = true
# A slow host must not fail a test.
suppress-health-check = ["too_slow"]
dictionaries.items.values = ["3-17"]
dictionaries.purchases.values = ["PURCHASE"]
parameters."path.item_id" = { dictionary = "items", probability = 0.5 }
parameters."path.purchase_id" = { dictionary = "purchases", probability = 0.5 }
"""


def post(url: str, path: str, body: object, token: str = "") -> Any:
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    request = urllib.request.Request(
        f"{url}/v1{path}", json.dumps(body).encode(), headers
    )
    with urllib.request.urlopen(request, timeout=60) as response:
        return json.load(response)


def new_session(url: str, role: str) -> str:
    login = {"username": uuid.uuid4().hex, "password": PASSWORD}
    post(url, f"/{role}s", login | {"display_name": role})
    return str(post(url, "/sessions", login)["token"])


class SeededUser:
    def get(self, case: Case, context: schemathesis.AuthContext) -> str:
        return os.environ["TOKEN"]

    def set(self, case: Case, data: str, context: schemathesis.AuthContext) -> None:
        case.headers["Authorization"] = f"Bearer {data}"


class SpareUser(SeededUser):
    """Replaced after a 401."""

    def get(self, case: Case, context: schemathesis.AuthContext) -> str:
        return new_session(os.environ["URL"], os.environ["ROLE"])


def filter_failure(
    context: schemathesis.HookContext,
    failure: Failure,
    case: Case,
    response: schemathesis.Response,
) -> bool:
    if not isinstance(failure, RejectedPositiveData):
        return True
    problem = response.json()
    is_unstatable = any(
        rule == problem["code"] or rule in problem["detail"] for rule in UNSTATABLE
    )
    return not is_unstatable and problem["code"] != JUDGES.get(case.path)


def before_call(
    context: schemathesis.HookContext, case: Case, kwargs: dict[str, Any]
) -> None:
    """Makes short keys unique, since a reused one would stop the request before it has any effect."""
    key = case.headers.get("Idempotency-Key")
    if isinstance(key, str) and key.isalnum() and len(key) < 100:
        case.headers["Idempotency-Key"] = key + uuid.uuid4().hex


def main(seller_url: str, buyer_url: str) -> bool:
    seller, buyer = new_session(seller_url, "seller"), new_session(buyer_url, "buyer")
    lamp = {
        "name": "Lamp",
        "keywords": ["desk"],
        "condition": "new",
        "price": "9.50",
        "quantity": 10**6,
    }
    # The last one is 3-17, which the document's examples name.
    for number in range(17):
        details = {
            "category": 3,
            "category_name": "Lighting",
            "sku": str(number),
            "tags": ["brass"],
        }
        item = post(seller_url, "/items", lamp | details, seller)["item_id"]

    def order() -> str:
        post(buyer_url, "/cart/items", {"item_id": item, "quantity": 1}, buyer)
        return str(post(buyer_url, "/purchases", {"card": CARD}, buyer)["purchase_id"])

    passed = True
    # The buyer goes first, since the seller may remove the item.
    for role, url, token, purchase in [
        ("buyer", buyer_url, buyer, order()),
        ("seller", seller_url, seller, order()),
    ]:
        env = {"ROLE": role, "URL": url, "TOKEN": token, "PYTHONDONTWRITEBYTECODE": "1"}
        env["SCHEMATHESIS_HOOKS"] = str(Path(__file__).resolve())
        command = [
            sys.executable,
            "-m",
            "schemathesis.cli",
            "run",
            f"{url}/openapi.json",
            f"--max-time={SECONDS_EACH}",
        ]
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "schemathesis.toml").write_text(
                CONFIG.replace("PURCHASE", purchase)
            )
            run = subprocess.run(
                command, check=False, env=os.environ | env, cwd=directory
            )
        passed &= run.returncode == 0
    return passed


if __name__ == "__main__":
    sys.exit(0 if main(*sys.argv[1:]) else 1)

schemathesis.hook(filter_failure)
schemathesis.hook(before_call)
schemathesis.auth().apply_to(path_regex=DISRUPTIVE)(SpareUser)
schemathesis.auth().skip_for(path_regex=DISRUPTIVE)(SeededUser)
