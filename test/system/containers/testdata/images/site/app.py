"""A server for index.html, its 40 scripts, its API and its event stream."""

import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

SCRIPTS = "".join(f'<script src="/{i}.js"></script>' for i in range(40))


class Site(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/":
            self.respond("text/html", Path("/index.html").read_text().replace("<!-- scripts -->", SCRIPTS))
        elif self.path == "/events":
            self.respond("text/event-stream", "data: hello\n\n")
            self.rfile.read()  # until the tab is closed
        else:
            self.respond("text/javascript", "scripts++;")

    def do_POST(self) -> None:
        self.respond("application/json", "{}")

    def respond(self, content_type: str, body: str) -> None:
        time.sleep(0.05)  # work, so that a browser's requests overlap
        self.send_response(200)
        self.send_header("Content-Type", content_type)
        self.end_headers()
        self.wfile.write(body.encode())


ThreadingHTTPServer(("", 1880), Site).serve_forever()
