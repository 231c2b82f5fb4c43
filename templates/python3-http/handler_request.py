"""Reads a request. fwatchdog has checked its syntax and its size, and capitalized the names of its
headers, but may stop in the middle of its body."""

from __future__ import annotations

import io
import re

CONTENT_LENGTH = re.compile(r"\nContent-Length: (\d+)")


class Request:
    """head has the first line and the headers."""

    def __init__(self, head: str, body: bytes) -> None:
        self.method, target, _ = head.split(" ", 2)
        self.path, _, self.query = target.partition("?")
        if self.path.startswith("//"):  # a redirect to this path would lead to another host
            self.path = "/" + self.path.lstrip("/")
        self.head = head
        self.body = body


def parse_headers(head: str) -> list[tuple[str, str]]:
    fields = (line.partition(": ") for line in head.split("\r\n")[1:-1])
    return [(name, value) for name, _, value in fields]


def read_request(stream: io.BufferedIOBase) -> Request:
    """Raise EOFError if the connection ends before a request is complete."""
    head = read_head(stream)
    if "\nTransfer-Encoding:" in head:
        return Request(head, read_chunks(stream))
    length = CONTENT_LENGTH.search(head)
    return Request(head, read_exactly(stream, int(length[1])) if length else b"")


def read_head(stream: io.BufferedIOBase) -> str:
    lines: list[bytes] = []
    for line in stream:
        if line == b"\r\n":
            return b"".join(lines).decode("latin-1")
        lines.append(line)
    raise EOFError


def read_exactly(stream: io.BufferedIOBase, count: int) -> bytes:
    data = stream.read(count)
    if len(data) != count:
        raise EOFError
    return data


def read_line(stream: io.BufferedIOBase) -> bytes:
    line = stream.readline()
    if not line.endswith(b"\n"):
        raise EOFError
    return line.strip()


def read_chunks(stream: io.BufferedIOBase) -> bytes:
    body = io.BytesIO()  # unlike a list of chunks, it becomes bytes without a copy
    while size := int(read_line(stream), 16):
        body.write(read_exactly(stream, size))
        read_line(stream)
    while read_line(stream):  # trailers
        pass
    return body.getvalue()
