"""Unpacks a compressed request body, up to fwatchdog's setting max_body."""

from __future__ import annotations

import io
import os
import re
import sys
import threading
import zlib
from http import HTTPStatus

from handler_request import Request, parse_headers

ZLIB_ENCODINGS = {"gzip", "x-gzip", "deflate"}

# Other values of Content-Encoding, such as the "UTF-8" of some clients, are left to the handler.
COMPRESSIONS = ZLIB_ENCODINGS | {"br", "zstd", "compress"}

# The headers that describe the compressed body.
OUTDATED_HEADER = re.compile(r"^(Content-Encoding|Content-Length|Transfer-Encoding): .*\n", re.MULTILINE)

# Makes zlib accept the headers of both gzip and deflate.
ANY_HEADER = 32 + zlib.MAX_WBITS

# How many bytes are unpacked between two checks of the limit. They can become a thousand times as many.
PACKED_BLOCK = 4096

# Small requests can fill the memory before fwatchdog notices, so only one is unpacked at a time.
UNPACKING = threading.Lock()

SIZE = re.compile(r"\s*(\d*\.?\d+(?:[eE]\+?\d+)?)(?:([kKMGTPE])(i)?)?\s*")


def parse_size(text: str) -> int:
    """Return the bytes of a size such as 1048576, 32Mi or 1.5G. An invalid one is 0, and fwatchdog warns of it."""
    match = SIZE.fullmatch(text)
    if not match:
        return 0
    number, prefix, binary = match.groups()
    power = "KMGTPE".index(prefix.upper()) + 1 if prefix else 0
    unit: int = (1024 if binary else 1000) ** power
    return round(float(number) * unit)


MAX_BODY = parse_size(os.getenv("WATCHDOG_MAX_BODY") or os.getenv("max_body") or "") or sys.maxsize
RAW_BODY = os.getenv("RAW_BODY") == "true"


class Refusal(Exception):
    """A request that the handler must not get."""

    def __init__(self, status: HTTPStatus, reason: str) -> None:
        super().__init__(reason)
        self.status = status


def unpack_body(request: Request) -> None:
    """Change a request as if the client had not compressed its body."""
    if RAW_BODY or not request.body or "\nContent-Encoding:" not in request.head:
        return
    given = ", ".join(value for name, value in parse_headers(request.head) if name == "Content-Encoding")
    encodings = [name for name in re.findall(r"[^\s,]+", given.lower()) if name != "identity"]
    if COMPRESSIONS.isdisjoint(encodings):
        return
    if len(encodings) > 1 or encodings[0] not in ZLIB_ENCODINGS:
        raise Refusal(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, f"Content-Encoding {given} is not supported: use gzip or deflate")
    try:
        with UNPACKING:
            request.body = unpack(request.body)
    except zlib.error as e:
        raise Refusal(HTTPStatus.BAD_REQUEST, f"the request body is not valid {encodings[0]}: {e}") from e
    request.head = OUTDATED_HEADER.sub("", request.head) + f"Content-Length: {len(request.body)}\r\n"


def unpack(packed: bytes) -> bytes:
    source = io.BytesIO(packed)
    member = zlib.decompressobj(ANY_HEADER)
    with io.BytesIO() as body:  # frees the memory at once after an error
        while block := member.unused_data or source.read(PACKED_BLOCK):
            if member.eof:  # gzip may have several
                member = zlib.decompressobj(ANY_HEADER)
            body.write(member.decompress(block))
            if body.tell() > MAX_BODY:
                raise Refusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the unpacked request body exceeds {MAX_BODY} bytes (max_body)")
        if not member.eof:
            raise zlib.error("unexpected end")
        return body.getvalue()
