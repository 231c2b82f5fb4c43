"""A server whose requests take as many seconds as their path says, and which saves slowly after SIGTERM."""

import os
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Slow(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        time.sleep(float(self.path[1:] or 0))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"root" if os.getuid() == 0 else b"done")


def save(*_: object) -> None:
    time.sleep(float(sys.argv[1]))
    with open("saved", "a") as file:
        file.write("saved\n")
    os._exit(0)


signal.signal(signal.SIGTERM, save)
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Slow).serve_forever()
