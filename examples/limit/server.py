"""The server of the README and the pod guide. It knows nothing of fwatchdog, and needs ten seconds for /slow."""

import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Slow(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/slow":
            time.sleep(10)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"Hello\n")


ThreadingHTTPServer(("127.0.0.1", 3000), Slow).serve_forever()
