"""Calls the financial service with a stock SOAP client that knows nothing but its WSDL.

Usage: zeep_client.py URL [SECRET_FILE]. Exits 0 on success, and prints the failed check otherwise.
"""

import sys
import uuid
from pathlib import Path

from zeep import Client
from zeep.exceptions import Fault

CARD = {
    "card_name": "Ada <Lovelace> & Söhne",
    "card_number": "4111111111111111",
    "expiry": "07/2031",
    "security_code": "123",
}


def pay(client: Client) -> dict[str, object]:
    # Declines are random and ids outlive a run, so try new ids until one is approved.
    for _ in range(100):
        payment = {"transaction_id": str(uuid.uuid4()), "amount_cents": 1234, **CARD}
        first = client.service.AuthorizePayment(**payment)
        assert first.approved is bool(first.authorization_id), first
        again = client.service.AuthorizePayment(**payment)
        assert again == first, (first, again)
        if first.approved:
            break
    assert first.approved is True, first
    return payment


def main() -> None:
    client = Client(sys.argv[1] + "/?wsdl")
    for secret in sys.argv[2:]:
        client.transport.session.auth = ("any", Path(secret).read_text())
    payment = pay(client)

    for wrong in ({"amount_cents": 1}, {"transaction_id": str(uuid.uuid4()), "amount_cents": 0}):
        try:
            client.service.AuthorizePayment(**{**payment, **wrong})
        except Fault as fault:
            assert fault.code == "soap:Client", fault.code
        else:
            raise AssertionError(f"no fault for {wrong}")

    assert client.service.VoidPayment(transaction_id=payment["transaction_id"]) is True
    assert client.service.AuthorizePayment(**{**payment, "amount_cents": 1}).approved is False

    paid, one, other = pay(client)["transaction_id"], str(uuid.uuid4()), str(uuid.uuid4())
    for refund_id, refunded in ((one, True), (one, True), (other, False)):
        refund = {"transaction_id": paid, "refund_id": refund_id, "amount_cents": 1000}
        assert client.service.RefundPayment(**refund) is refunded, refund


main()
