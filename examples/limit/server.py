"""The server of the README's example. It knows nothing of fwatchdog, and needs two seconds for each request."""

import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Slow(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        time.sleep(2)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"Hello\n")


ThreadingHTTPServer(("127.0.0.1", 3000), Slow).serve_forever()
