"""Uses every call of the TCP API over plain sockets, and checks JWTs with PyJWT.

Usage: client.py SELLER_TCP_PORT BUYER_TCP_PORT SELLER_URL [CA_FILE]
"""

import json
import socket
import ssl
import struct
import sys
import time
from typing import Any

import jwt

SELLER, BUYER, URL = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
TLS = ssl.create_default_context(cafile=sys.argv[4]) if sys.argv[4:] else None
LOGIN = {"username": "zoë", "password": "correct horse"}
CARD = {"name": "Z", "number": "4" * 16, "expiry": "12/2099", "security_code": "737"}


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        if TLS:
            self.socket = TLS.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.reader = self.socket.makefile("rb")
        self.session: str | None = None

    def send(self, body: bytes, length: int | None = None) -> None:
        self.socket.sendall(struct.pack(">I", length or len(body)) + body)

    def receive(self) -> Any:
        (length,) = struct.unpack(">I", self.reader.read(4))
        return json.loads(self.reader.read(length))

    def attempt(self, api: str, key: str | None = None, /, **payload: object) -> Any:
        frame = {"api": api, "session_id": self.session, "payload": payload}
        for _ in range(20):
            self.send(json.dumps(frame | {"idempotency_key": key}).encode())
            reply = self.receive()
            if reply.get("code") != "unavailable":
                break
        return reply

    def call(self, api: str, key: str | None = None, /, **payload: object) -> Any:
        reply = self.attempt(api, key, **payload)
        assert reply["status"] == "success", (api, reply)
        return reply["data"]


def trade(seller: Client, buyer: Client) -> None:
    lamp = {"name": "Desk lamp", "category": 3, "keywords": [], "condition": "new"}
    for _ in range(2):
        listed = seller.call("RegisterItemForSale", "k", **lamp, price="5", quantity=4)
    item = {"item_id": listed["item_id"]}
    seller.call("ChangeItemPrice", **item, price="6")
    seller.call("EditItem", **item, keywords=["a&b"])
    assert seller.call("UpdateUnitsForSale", **item, delta=1)["quantity"] == 5
    found = buyer.call("SearchItemsForSale", category=3, keywords=["x", "a&b"])["items"]
    assert found == [buyer.call("GetItem", **item)]
    buyer.call("AddItemToCart", **item, quantity=3)
    buyer.call("RemoveItemFromCart", **item, quantity=1)
    version = buyer.call("SaveCart")["saved_version"]
    assert buyer.call("DisplayCart")["total"] == "12.00"
    shown: dict[str, Any] = {"card": CARD, "expected_lines": [item | {"quantity": 2}]}
    refused = buyer.attempt("MakePurchase", card=CARD, expected_lines=[])
    assert refused["code"] == "cart_changed"
    refused = buyer.attempt("MakePurchase", **shown, expected_saved_version=version + 1)
    assert refused["code"] == "saved_cart_conflict"
    buyer.call("MakePurchase", **shown, expected_saved_version=version)
    buyer.call("ClearCart")
    buyer.call("ProvideFeedback", **item, vote="up")
    assert buyer.call("GetBuyerPurchases")["items_purchased"] == 2
    assert seller.call("GetSales")["sales"][0]["quantity"] == 2
    assert buyer.call("GetSellerRating", seller_id=1) == seller.call("GetSellerRating")
    seller.call("RemoveItem", **item)
    assert seller.call("DisplayItemsForSale")["items"] == []


def deliver(seller: Client, buyer: Client) -> None:
    mug = {"name": "Mug", "keywords": [], "condition": "new", "price": "5"}
    details = {"sku": "M-1", "category_name": "Kitchen"}
    listed = seller.call("RegisterItemForSale", **mug, **details, quantity=4)
    item = {"item_id": listed["item_id"]}
    assert buyer.call("GetCategories")["categories"][0]["name"] == "Kitchen"
    ship_to = dict.fromkeys(("name", "street", "city", "postal_code", "country"), "Z")
    lines = []
    for _ in range(2):
        buyer.call("AddItemToCart", **item, quantity=1)
        purchase = buyer.call("MakePurchase", card=CARD, ship_to=ship_to)
        lines.append(item | {"purchase_id": purchase["purchase_id"]})
    assert buyer.call("GetSavedCart")["lines"] == []
    assert seller.call("GetSales", status="paid")["sales"][0]["ship_to"] == ship_to
    assert buyer.call("CancelLine", **lines[0]) == {"status": "cancelled"}
    assert seller.call("ShipLine", **lines[1], tracking="1") == {"status": "shipped"}
    corrected = seller.call("CorrectTracking", **lines[1], tracking="2")
    assert corrected["tracking"] == "2"
    assert corrected == seller.call("GetSale", **lines[1])
    assert buyer.attempt("CancelLine", **lines[1])["code"] == "status_conflict"
    assert seller.call("RefundLine", **lines[1], restock=True) == {"status": "refunded"}
    assert buyer.call("GetItem", **item)["quantity"] == 4


def sessions_are_per_user(buyer: Client, other: Client) -> None:
    login = LOGIN | {"username": "bob"}
    other.call("CreateAccount", **login, display_name="Bob")
    other.session = other.call("Login", **login)["session_id"]
    first, second = (f"agora.seq.{7:032x}.{n}.{int(time.time()):x}.0" for n in (1, 2))
    saved = buyer.call("SaveCart", first)
    other.call("SaveCart", second)
    assert buyer.call("SaveCart", first) == saved


def signed_tokens(buyer: Client) -> None:
    token = buyer.call("Login", "j", **LOGIN, token_format="jwt")["token"]
    assert buyer.call("Login", "j", **LOGIN, token_format="jwt")["token"] == token
    keys = jwt.PyJWKClient(f"{URL}/.well-known/jwks.json", ssl_context=TLS)
    claims = jwt.decode(
        token, keys.get_signing_key_from_jwt(token), ["EdDSA"], issuer="agora-buyer"
    )
    assert (claims["sub"], claims["role"]) == ("1", "buyer")
    for buyer.session in (jwt.encode(claims, "", "none"), token[:-8] + "A" * 8):
        assert buyer.attempt("DisplayCart")["code"] == "invalid_session"
    buyer.session = token
    buyer.call("DisplayCart")
    buyer.call("Logout")
    assert buyer.attempt("DisplayCart")["code"] == "invalid_session"


def bad_frames(client: Client) -> None:
    broken = (b"", b"{", b"\xff", b"[]")
    for body in broken:
        client.send(body)
    assert {client.receive()["code"] for _ in broken} == {"malformed_request"}
    assert client.attempt("RemoveItem")["data"]["field"] == "api"
    client.send(b" " * 100_000)
    assert client.receive()["code"] == "payload_too_large"
    assert client.reader.read() == b""
    if not TLS:
        client = Client(BUYER)
        client.send(b"", length=10)
        client.socket.shutdown(socket.SHUT_WR)
        assert client.receive()["code"] == "malformed_request"


def main() -> None:
    seller, buyer = Client(SELLER), Client(BUYER)
    for client in (seller, buyer):
        client.call("CreateAccount", **LOGIN, display_name="Zoë")
        client.session = client.call("Login", **LOGIN)["session_id"]
    trade(seller, buyer)
    deliver(seller, buyer)
    sessions_are_per_user(buyer, Client(BUYER))
    signed_tokens(Client(BUYER))
    bad_frames(Client(BUYER))
    buyer.call("LogoutEverywhere")
    seller.call("ChangePassword", current_password=LOGIN["password"], new_password="p")
    seller.call("CloseAccount", password="p")


main()
