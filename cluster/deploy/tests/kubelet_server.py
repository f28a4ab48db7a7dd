"""The simulated kubelet's side of `kubectl exec`, `cp` and `logs`."""

import base64
import hashlib
import json
import os
import ssl
import subprocess
import threading
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socket import socket
from socketserver import BaseServer
from typing import IO
from urllib.parse import parse_qs, urlsplit

from kubelet import PORT, Kubelet
from network import GATEWAY

# RFC 6455.
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
BINARY, CLOSE, PING, PONG = 2, 8, 9, 10
FINAL = 0x80
# A message's first byte is its channel.
PROTOCOL = "v5.channel.k8s.io"
STDIN, STDOUT, STDERR, STATUS, END_OF_STREAM = 0, 1, 2, 3, 255


def serve(kubelet: Kubelet) -> None:
    server = ThreadingHTTPServer((GATEWAY, PORT), partial(Handler, kubelet))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(kubelet.plane.certificate, kubelet.plane.key)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def __init__(self, kubelet: Kubelet, request: socket, client: object, server: BaseServer) -> None:
        self.kubelet, self.sending = kubelet, threading.Lock()
        super().__init__(request, client, server)

    def log_message(self, *_: object) -> None:
        """Keeps requests out of the test's output."""

    def do_GET(self) -> None:
        url, self.close_connection = urlsplit(self.path), True
        _, verb, _, pod, name = url.path.split("/")
        worker = self.kubelet.workers.get(pod)
        if worker and verb == "containerLogs":
            self.send_response(200)
            self.end_headers()
            self.wfile.write(worker.pod.log.read_bytes())
        elif worker and (container := worker.running.get(name)):
            query = parse_qs(url.query, keep_blank_values=True)
            self.accept_websocket()
            self.execute(container.inside(query["command"]), has_input="input" in query)
        else:
            self.send_error(404, f"container {name} of {pod} is not running")

    def do_POST(self) -> None:
        self.send_error(404, "the container is not running, or kubectl is too old for WebSockets")

    def accept_websocket(self) -> None:
        digest = hashlib.sha1(f"{self.headers['Sec-WebSocket-Key']}{WEBSOCKET_GUID}".encode()).digest()
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.send_header("Sec-WebSocket-Protocol", PROTOCOL)
        self.end_headers()

    def execute(self, command: list[str], *, has_input: bool) -> None:
        pipe = subprocess.PIPE
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe)
        assert process.stdin
        if not has_input:
            process.stdin.close()
        answer = threading.Thread(target=self.answer, args=(process,))
        answer.start()
        with suppress(OSError):
            self.feed(process.stdin)
        with suppress(OSError):
            process.stdin.close()
        answer.join()

    def feed(self, stdin: IO[bytes]) -> None:
        message = b""
        while len(header := self.rfile.read(2)) == 2 and (opcode := header[0] & 0x0F) != CLOSE:
            length = header[1] & 0x7F
            if length >= 126:
                length = int.from_bytes(self.rfile.read(2 if length == 126 else 8))
            mask = (self.rfile.read(4) * (length // 4 + 1))[:length]
            payload = (int.from_bytes(self.rfile.read(length)) ^ int.from_bytes(mask)).to_bytes(length)
            if opcode == PING:
                self.send(PONG, payload)
                continue
            message += payload
            if header[0] & FINAL:
                with suppress(BrokenPipeError):
                    if message[0] == STDIN:
                        stdin.write(message[1:])
                        stdin.flush()
                    elif message == bytes([END_OF_STREAM, STDIN]):
                        stdin.close()
                message = b""

    def answer(self, process: subprocess.Popen[bytes]) -> None:
        errors = threading.Thread(target=self.forward, args=(process.stderr, STDERR))
        errors.start()
        self.forward(process.stdout, STDOUT)
        errors.join()
        code = process.wait()
        causes = [{"reason": "ExitCode", "message": str(code % 256)}]
        failure = {"status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": causes}}
        self.send(BINARY, bytes([STATUS]) + json.dumps(failure if code else {"status": "Success"}).encode())
        self.send(CLOSE, (1000).to_bytes(2))

    def forward(self, stream: IO[bytes] | None, channel: int) -> None:
        assert stream
        while chunk := os.read(stream.fileno(), 32768):
            self.send(BINARY, bytes([channel]) + chunk)

    def send(self, opcode: int, payload: bytes) -> None:
        length = bytes([len(payload)]) if len(payload) < 126 else bytes([126]) + len(payload).to_bytes(2)
        with self.sending, suppress(OSError):
            self.wfile.write(bytes([FINAL | opcode]) + length + payload)
