"""Counts the requests for /count, and stores the number in Redis a second after SIGTERM."""

import http.server
import os
import signal
import socket
import time


def redis(command: str) -> bytes:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect("/sockets/db")
        connection.sendall(command.encode() + b"\r\n")
        return connection.recv(100)


def load() -> int:
    while True:
        try:
            return int(redis("INCRBY count 0")[1:])
        except (OSError, ValueError):
            time.sleep(0.1)


def save(*_: object) -> None:
    time.sleep(1)
    redis(f"SET count {Handler.count}")
    os._exit(0)


class Handler(http.server.BaseHTTPRequestHandler):
    count = load()

    def do_GET(self) -> None:
        if self.path == "/count":
            Handler.count += 1
        self.send_response(200)
        self.end_headers()
        self.wfile.write(str(Handler.count).encode())


signal.signal(signal.SIGTERM, save)
http.server.HTTPServer(("", 3000), Handler).serve_forever()
