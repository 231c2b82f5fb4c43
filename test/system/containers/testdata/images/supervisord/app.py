"""A server that responds with Redis's answer to PING, and writes to Redis at SIGTERM."""

import os
import signal
import subprocess
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def redis(*command: str) -> bytes:
    return subprocess.run(["redis-cli", *command], capture_output=True, check=False).stdout.strip()


class Ping(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        answer = redis("PING")
        self.send_response(200 if answer else 503)
        self.end_headers()
        self.wfile.write(answer)


def save(*_: object) -> None:
    time.sleep(1)  # work that outlasts a Redis that is stopped at the same time
    redis("SET", "state", "last write")
    os._exit(0)


signal.signal(signal.SIGTERM, save)
ThreadingHTTPServer(("", 3000), Ping).serve_forever()
