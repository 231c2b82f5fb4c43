"""Keeps entries in SQLite: POST /ENTRY stores one, and GET / lists them."""

import signal
import socketserver
import sqlite3
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler


def execute(statement: str, *values: str) -> list[str]:
    with closing(sqlite3.connect("/data/ledger.db", isolation_level=None)) as database:
        return [row[0] for row in database.execute(statement, values)]


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        execute("insert into ledger values (?)", self.path[1:])
        self.respond("stored")

    def do_GET(self) -> None:
        self.respond("\n".join(execute("select entry from ledger")))

    def respond(self, text: str) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


execute("create table if not exists ledger (entry text)")
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer(("", 8080), Handler).serve_forever()
