"""Buyers who purchase through the CLI. Any error fails the run."""

import json
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

from network import Container

BUYERS = 4
BATCH = 5
PURCHASE = (
    "add 1-1\nbuy --card-name Test --card-number 4111111111111111 --expiry 12/2049 --security-code 737\n"
)


class Load:
    """`servers` has the URLs of the `buyer` and `seller` frontends, and `ca` is a path in `client`."""

    def __init__(self, client: Container, servers: dict[str, list[str]], ca: str) -> None:
        self.client, self.servers, self.ca = client, servers, ca
        self.stopping, self.bought = threading.Event(), [0] * BUYERS
        self.buyers: list[Future[None]] = []
        self.pool = ThreadPoolExecutor(BUYERS)
        listing = "sell Lamp --category 1 --keyword lamp --price 1.00 --quantity 1000000\n"
        client.agora(self.sign_up("seller", "seller"), f"login seller --password testing1\n{listing}")
        self.shells = [self.sign_up("buyer", f"buyer{number}") for number in range(BUYERS)]
        client.network.cleanup.callback(self.close)
        self.resume()

    def close(self) -> None:
        """Must precede the servers' end, or the buyers would retry for minutes."""
        self.stopping.set()
        self.pool.shutdown()

    def sign_up(self, role: str, user: str) -> str:
        """Returns the command line of this user's shell."""
        urls = ",".join(self.servers[role])
        shell = f"{role} shell --server {urls} --ca-cert {self.ca} --session-file /tmp/{user}/session"
        self.client.agora(shell, f"create-account {user} --password testing1\n")
        return shell

    def resume(self) -> None:
        self.stopping.clear()
        # A session may have expired meanwhile.
        for number, shell in enumerate(self.shells):
            self.client.agora(shell, f"login buyer{number} --password testing1\n")
        self.buyers = [self.pool.submit(self.shop, number) for number in range(BUYERS)]

    def shop(self, number: int) -> None:
        while not self.stopping.wait(2):
            self.client.agora(self.shells[number], PURCHASE * BATCH)
            self.bought[number] += BATCH

    def survived(self, what: str) -> None:
        """Waits until every buyer has made a whole batch of new purchases."""
        for number, before in enumerate(list(self.bought)):
            while self.bought[number] <= before + BATCH:
                if self.buyers[number].done():
                    self.buyers[number].result()
                time.sleep(0.1)
        print(f"ok: {what} ({sum(self.bought)} purchases)", flush=True)

    def finish(self) -> int:
        """Returns the number of acknowledged purchases."""
        self.stopping.set()
        for buyer in self.buyers:
            buyer.result()
        return sum(self.bought)


def check_audit(output: str, bought: int) -> None:
    """Takes the output of `audit --json`. An empty shop balances too, hence the count."""
    audit = json.loads(output)
    assert audit["balanced"] and audit["units_sold"] == bought > 0, (bought, audit)
