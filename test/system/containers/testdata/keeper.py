"""A server that responds with a checksum of MIB MiB of random memory, and saves that after SIGTERM."""

import hashlib
import os
import signal
from http.server import BaseHTTPRequestHandler, HTTPServer

memory = os.urandom(int(os.environ.get("MIB", "64")) << 20)


def checksum() -> bytes:
    return hashlib.sha256(memory).hexdigest().encode()


class Checksum(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(checksum())


def save(*_: object) -> None:
    with open("saved", "wb") as file:
        file.write(checksum())
    os._exit(0)


signal.signal(signal.SIGTERM, save)
HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Checksum).serve_forever()
