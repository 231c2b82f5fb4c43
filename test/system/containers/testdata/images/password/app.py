"""An app that leaves the password and the files to its proxy."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class App(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if self.path in ("/", "/admin") else 404)
        self.end_headers()


ThreadingHTTPServer(("", int(os.environ.get("PORT", "3000"))), App).serve_forever()
