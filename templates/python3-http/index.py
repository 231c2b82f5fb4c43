"""Serves function/handler.py on loopback, for fwatchdog in http mode."""

import os
import sys
import traceback
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

from function import handler
from handler_flask import request_context, wsgi_environ
from handler_result import Stream, parse_result


class Event:
    """A request. body is bytes. Header names are case-insensitive. query contains
    the first value of each name."""

    def __init__(self, method, target, headers, body):
        parts = urlsplit(target)
        self.method = method
        self.path = unquote(parts.path)
        self.query = {}
        for name, value in parse_qsl(parts.query, keep_blank_values=True):
            self.query.setdefault(name, value)
        self.headers = headers
        self.body = body


class Context:
    def __init__(self):
        self.hostname = os.getenv("HOSTNAME", "localhost")


class BadBody(Exception):
    """The length or the chunks of the request body are invalid."""


def read_exactly(stream, count):
    data = stream.read(count)
    if len(data) != count:
        raise BadBody("unexpected end")
    return data


def read_line(stream):
    line = stream.readline(MAX_LINE + 1)
    if not line.endswith(b"\n"):
        raise BadBody("incomplete or too long line")
    return line.strip()


# Maximum length of a line with the size of a chunk, or of a trailer.
MAX_LINE = 8192


def read_chunks(stream):
    chunks = []
    while True:
        digits = read_line(stream).split(b";")[0].strip()
        if not digits or digits.strip(b"0123456789abcdefABCDEF"):
            raise BadBody("invalid chunk size")
        size = int(digits, 16)
        if size == 0:
            break
        chunks.append(read_exactly(stream, size))
        if read_line(stream):
            raise BadBody("chunk longer than its size")
    while read_line(stream):  # trailers
        pass
    return b"".join(chunks)


def read_body(stream, headers):
    if headers.get("Transfer-Encoding", "").lower() == "chunked":
        return read_chunks(stream)
    length = headers.get("Content-Length", "0")
    if not (length.isascii() and length.isdigit()):
        raise BadBody("invalid Content-Length")
    return read_exactly(stream, int(length))


class Server(ThreadingHTTPServer):
    daemon_threads = True
    # Connections that can wait to be accepted. fwatchdog opens one for each
    # concurrent request.
    request_queue_size = 1024


class Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    # Send header and body in one write, without delay.
    wbufsize = -1
    disable_nagle_algorithm = True

    def respond(self):
        try:
            body = read_body(self.rfile, self.headers)
        except BadBody as e:
            self.close_connection = True
            self.send(HTTPStatus.BAD_REQUEST, [], f"request body: {e}\n".encode())
            return
        event = Event(self.command, self.path, self.headers, body)
        environ = wsgi_environ(self.command, self.path, self.headers, body)
        with request_context(environ) as call:
            try:
                status, headers, body = parse_result(call(handler.handle, event, Context()), environ)
            except Exception:
                traceback.print_exc(file=sys.stderr)
                status, headers, body = HTTPStatus.INTERNAL_SERVER_ERROR, [], b"the function failed\n"
            try:
                self.send(status, headers, body)
            finally:
                if isinstance(body, Stream):
                    body.close()

    def send(self, status, headers, body):
        self.send_response(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        bodyless = status in (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
        streamed = isinstance(body, Stream)
        if not bodyless:
            self.send_header(*(("Transfer-Encoding", "chunked") if streamed else ("Content-Length", str(len(body)))))
        if self.close_connection:
            self.send_header("Connection", "close")
        self.end_headers()
        if self.command == "HEAD" or bodyless:
            return
        if streamed:
            self.send_chunks(body)
        else:
            self.wfile.write(body)

    def send_chunks(self, body: Stream) -> None:
        """Send each chunk at once. After an exception, the server logs it and closes the
        connection without the last chunk, so that the response does not look complete."""
        for chunk in body:
            if chunk:  # an empty one would end the body
                self.wfile.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))
                self.wfile.flush()
        self.wfile.write(b"0\r\n\r\n")

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = respond

    def log_message(self, *_):
        pass  # fwatchdog logs each request


if __name__ == "__main__":
    Server(("127.0.0.1", int(os.getenv("http_port", "5000"))), Connection).serve_forever()
