"""An HTTP/1.1 server for fwatchdog alone, with a thread for each connection. fwatchdog adds the
date and the log line, and closes the connections that it no longer needs."""

from __future__ import annotations

import socket
import sys
import traceback
from collections.abc import Awaitable
from contextlib import suppress
from http import HTTPStatus
from socketserver import StreamRequestHandler, ThreadingTCPServer
from types import ModuleType

from handler_event import Context, Event
from handler_flask import aborts, request_context
from handler_loop import LOOP
from handler_request import Request, read_request
from handler_result import TEXT, Response, Stream, parse_result
from handler_unpack import Refusal, unpack_body

BODYLESS = {HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED}

# A larger body is sent apart from its header, which saves a copy of it.
MAX_JOINED = 64 * 1024


class ClientLeft(Exception):
    """fwatchdog has closed the connection."""


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    # Connections that can wait to be accepted. fwatchdog opens one for each concurrent request.
    request_queue_size = 1024

    def __init__(self, port: int, handler: ModuleType) -> None:
        super().__init__(("127.0.0.1", port), Connection)
        self.handler = handler


class Connection(StreamRequestHandler):
    """After an exception, socketserver logs it and closes the connection. A stream then lacks its
    last chunk, so that it does not look complete."""

    server: Server
    connection: socket.socket
    disable_nagle_algorithm = True

    def handle(self) -> None:
        self.connection.settimeout(None)  # the handler may have called socket.setdefaulttimeout
        with suppress(ClientLeft):
            while True:
                self.serve_request()

    def serve_request(self) -> None:
        try:
            request = read_request(self.rfile)
        except (EOFError, ConnectionError) as e:
            raise ClientLeft from e
        try:
            unpack_body(request)
        except Refusal as e:
            self.send(plain_response(e.status, str(e)), request.method)
            return
        with request_context(request):
            response = self.call_handler(request)
            try:
                self.send(response, request.method)
            finally:
                if isinstance(response.body, Stream):
                    response.body.close()

    def call_handler(self, request: Request) -> Response:
        try:
            return parse_result(self.result_of_handler(request), request, self.check_client)
        except ClientLeft:
            raise
        except BaseException:  # noqa: BLE001 (also asyncio.CancelledError, and sys.exit in a library)
            traceback.print_exc(file=sys.stderr)
            return plain_response(HTTPStatus.INTERNAL_SERVER_ERROR, "the function failed")

    def result_of_handler(self, request: Request) -> object:
        try:
            result = self.server.handler.handle(Event(request), Context())
            return LOOP.wait(result) if isinstance(result, Awaitable) else result
        except aborts() as e:
            return e

    def send(self, response: Response, method: str) -> None:
        body = response.body
        head = b"HTTP/1.1 %d \r\n%b" % (response.status, response.headers)
        if response.status in BODYLESS:
            self.write(head + b"\r\n")
            return
        if isinstance(body, Stream):
            head += b"Transfer-Encoding: chunked\r\n\r\n"
        else:
            head += b"Content-Length: %d\r\n\r\n" % len(body)

        if method == "HEAD":
            self.write(head)
        elif isinstance(body, Stream):
            self.write(head)
            self.send_chunks(body)
        elif len(body) > MAX_JOINED:
            self.write(head)
            self.write(body)
        else:
            self.write(head + body)

    def send_chunks(self, body: Stream) -> None:
        for chunk in body:
            if chunk:
                self.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))
            else:  # it would end the body
                self.check_client()
        self.write(b"0\r\n\r\n")

    def write(self, data: bytes | bytearray) -> None:
        try:
            self.connection.sendall(data)
        except ConnectionError as e:
            raise ClientLeft from e

    def check_client(self) -> None:
        """fwatchdog sends nothing during a response, so there is nothing to read until it closes the connection."""
        try:
            self.connection.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except BlockingIOError:
            return
        except ConnectionError:
            pass
        raise ClientLeft


def plain_response(status: HTTPStatus, text: str) -> Response:
    return Response(status, f"Content-Type: {TEXT}\r\n".encode(), f"{text}\n".encode())
