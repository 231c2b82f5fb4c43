"""An HTTP/1.1 server for fwatchdog alone, with a thread for each connection. fwatchdog adds the
date and the log line, and closes the connections that it no longer needs."""

from __future__ import annotations

import contextvars
import os
import socket
import sys
import threading
import traceback
from collections.abc import Awaitable
from contextlib import suppress
from http import HTTPStatus
from types import ModuleType
from typing import NoReturn

from handler_event import Context, Event
from handler_flask import aborts, request_context
from handler_loop import LOOP
from handler_request import Request, read_request
from handler_result import TEXT, Response, Stream, parse_result
from handler_thread import thread_has_state
from handler_unpack import Refusal, unpack_body

BODYLESS = {HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED}

# A larger body is sent apart from its header, which saves a copy of it.
MAX_JOINED = 64 * 1024

# Connections that can wait to be accepted. fwatchdog opens one for each concurrent request.
BACKLOG = 1024


class ClientLeft(Exception):
    """fwatchdog has closed the connection."""


def serve_in_background(port: int, handler: ModuleType) -> None:
    descriptor = take_descriptor(socket.create_server(("127.0.0.1", port), backlog=BACKLOG))

    def accept() -> None:
        listener = open_socket(descriptor)
        while True:
            with suppress(OSError):  # such as a lack of descriptors
                serve_in_new_thread(take_descriptor(listener.accept()[0]), handler)

    threading.Thread(target=accept, daemon=True).start()


def serve_in_new_thread(descriptor: int, handler: ModuleType) -> None:
    try:
        threading.Thread(target=lambda: Connection(descriptor, handler).serve(), daemon=True).start()
    except RuntimeError:  # there are too many
        traceback.print_exc(file=sys.stderr)
        os.close(descriptor)


def take_descriptor(opened: socket.socket) -> int:
    """Threads pass descriptors, because with gevent a socket works only in the thread that has made it."""
    return opened.detach()  # eventlet would close a socket that no variable holds during this call


def open_socket(descriptor: int) -> socket.socket:
    opened = socket.socket(fileno=descriptor)
    opened.settimeout(None)  # the handler may have called socket.setdefaulttimeout
    return opened


class Connection:
    """A call that is not a GET leaves nothing for the next one: if it has stored something in its
    thread, a new thread serves the connection."""

    def __init__(self, descriptor: int, handler: ModuleType) -> None:
        self.connection = open_socket(descriptor)
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        self.input = self.connection.makefile("rb")
        self.handler = handler

    def serve(self) -> None:
        """After an exception, a stream lacks its last chunk, so that it does not look complete."""
        try:
            while True:
                method = contextvars.Context().run(self.serve_request)
                if method != "GET" and thread_has_state():
                    break
        except BaseException as e:  # noqa: BLE001 (the thread ends here)
            if not isinstance(e, ClientLeft):
                traceback.print_exc(file=sys.stderr)
            self.close()
        else:
            self.input.close()
            serve_in_new_thread(take_descriptor(self.connection), self.handler)

    def close(self) -> None:
        with suppress(OSError):
            self.connection.shutdown(socket.SHUT_WR)  # a forked process may have the socket too
        self.input.close()
        self.connection.close()

    def serve_request(self) -> str:
        """Return the method of the request."""
        try:
            request = read_request(self.input)
        except (EOFError, ConnectionError) as e:
            raise ClientLeft from e
        if request.method == "PRI":  # fwatchdog asks whether this server speaks HTTP/2
            self.send(plain_response(HTTPStatus.HTTP_VERSION_NOT_SUPPORTED, "only HTTP/1.1"), request.method)
            raise ClientLeft
        try:
            unpack_body(request)
        except Refusal as e:
            self.send(plain_response(e.status, str(e)), request.method)
            return request.method
        with request_context(request):
            response = self.call_handler(request)
            try:
                self.send(response, request.method)
            finally:
                if isinstance(response.body, Stream):
                    response.body.close()
        return request.method

    def call_handler(self, request: Request) -> Response:
        try:
            return parse_result(self.result_of_handler(request), request, self.check_client)
        except ClientLeft:
            raise
        except BaseException:  # noqa: BLE001 (also asyncio.CancelledError, and sys.exit in a library)
            traceback.print_exc(file=sys.stderr)
            return plain_response(HTTPStatus.INTERNAL_SERVER_ERROR, "the function failed")

    def result_of_handler(self, request: Request) -> object:
        pid = os.getpid()
        try:
            result = self.handler.handle(Event(request), Context())
            return LOOP.wait(result) if isinstance(result, Awaitable) else result
        except aborts() as e:
            return e
        finally:
            if os.getpid() != pid:
                exit_forked_child()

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
        self.connection.setblocking(False)  # gevent would wait despite MSG_DONTWAIT
        try:
            self.connection.recv(1, socket.MSG_PEEK)
        except BlockingIOError:
            return
        except ConnectionError:
            pass
        finally:
            self.connection.setblocking(True)
        raise ClientLeft


def exit_forked_child() -> NoReturn:
    """End a process that the handler has forked, because it must not respond as well."""
    error = sys.exc_info()[1]
    code = error.code if isinstance(error, SystemExit) else error
    if code is not None and not isinstance(code, int):
        traceback.print_exc(file=sys.stderr)
        code = 1
    os._exit(code or 0)


def plain_response(status: HTTPStatus, text: str) -> Response:
    return Response(status, f"Content-Type: {TEXT}\r\n".encode(), f"{text}\n".encode())
