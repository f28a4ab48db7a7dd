"""Follows order events with httpx-sse, for cluster/tests/browser/events.test.js.

Prints a JSON line for each message, and one when a connection opens or ends. Like an EventSource, it
gives up at a response that is no stream.

Usage: follower.py URL TOKEN
"""

import json
import sys
import time

import httpx
from httpx_sse import connect_sse


def report(**fields: str) -> None:
    print(json.dumps(fields), flush=True)


url, token = sys.argv[1:]
resume: dict[str, str] = {}
with httpx.Client(
    headers={"Authorization": f"Bearer {token}"}, timeout=120, trust_env=False
) as client:
    while True:
        try:
            with connect_sse(client, "GET", url, headers=dict(resume)) as source:
                if source.response.is_error:
                    report(state=f"closed by {source.response.status_code}")
                    break
                report(state="open")
                for message in source.iter_sse():
                    resume["Last-Event-ID"] = message.id
                    report(id=message.id, type=message.event, data=message.data)
        except httpx.TransportError:
            pass
        report(state="retrying")
        time.sleep(0.2)
