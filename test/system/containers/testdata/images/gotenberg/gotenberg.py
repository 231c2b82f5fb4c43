#!/usr/bin/python
"""A stand-in for Gotenberg. It has one of its routes, but fetches and converts nothing."""

import os
import signal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Converter(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond(200, b"Gotenberg")

    def do_POST(self) -> None:
        form = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/forms/chromium/convert/url" and b'name="url"' in form:
            self.respond(200, b"%PDF")
        else:
            self.respond(400, b"")

    def respond(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
ThreadingHTTPServer(("", 3000), Converter).serve_forever()
