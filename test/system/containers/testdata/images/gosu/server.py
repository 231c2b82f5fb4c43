"""A server that responds with its user, and saves a file at SIGTERM."""

import os
import signal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class User(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"user {os.getuid()}".encode())


def save(*_: object) -> None:
    Path("/data/saved").write_text("last write")
    os._exit(0)


signal.signal(signal.SIGTERM, save)
ThreadingHTTPServer(("", 2368), User).serve_forever()
