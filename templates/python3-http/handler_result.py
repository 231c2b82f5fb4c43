"""Converts what the handler returns to the status, headers and body of a response."""

from __future__ import annotations

import dataclasses
import io
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import date, datetime, time, timezone
from decimal import Decimal
from email.utils import format_datetime
from typing import Any
from uuid import UUID

TEXT = "text/plain; charset=utf-8"

# A status, as a number or as text such as "404 NOT FOUND".
STATUS = re.compile(r"([2-5]\d\d)( .*)?")

HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)

# The size of the chunks of a file.
BLOCK = 64 * 1024

# What str makes of an object that has no text of its own.
ADDRESS = re.compile(r"<.* at 0x[0-9a-fA-F]+>+")


class Stream:
    """A body that is sent while the handler produces it. The first chunk is read at once,
    so that a failure before it can still change the status."""

    def __init__(self, source: Iterable[object]) -> None:
        self.source = source
        self.rest = iter(source)
        if isinstance(source, io.IOBase) and source.seekable():  # its lines would each cost a write; those of a pipe must not wait
            self.rest = iter(lambda: source.read(BLOCK) or None, None)
        first = next(self.rest, b"")
        self.is_text = isinstance(first, str)
        self.first = encode_chunk(first)

    def __iter__(self) -> Iterator[bytes]:
        yield self.first
        yield from map(encode_chunk, self.rest)

    def close(self) -> None:
        if hasattr(self.source, "close"):
            self.source.close()


def encode_chunk(chunk: object) -> bytes:
    if isinstance(chunk, str):
        return chunk.encode()
    if isinstance(chunk, (bytes, bytearray)):
        return bytes(chunk)
    raise TypeError(f"the body yields a {type(chunk).__name__}, which cannot be sent: yield str or bytes")


def json_value(value: object) -> object:
    """Convert a value that JSON lacks, as Flask does."""
    if isinstance(value, (UUID, Decimal)):
        return str(value)
    if isinstance(value, date):
        moment = value if isinstance(value, datetime) else datetime.combine(value, time())
        moment = moment if moment.tzinfo else moment.replace(tzinfo=timezone.utc)
        return format_datetime(moment.astimezone(timezone.utc), usegmt=True)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"the body contains a {type(value).__name__}, which JSON lacks: convert it, for example with str")


def encode_body(body: Any) -> tuple[bytes | bytearray | Stream, str | None]:
    """Return a body and its default Content-Type."""
    if body is None:
        return b"", None
    if isinstance(body, (bytes, bytearray)):
        return body, None
    if isinstance(body, (dict, list)):
        return json.dumps(body, default=json_value).encode(), "application/json"
    if isinstance(body, Iterator) and type(body).__str__ is object.__str__:
        stream = Stream(body)
        return stream, TEXT if stream.is_text else None
    text = str(body)
    if not isinstance(body, str) and ADDRESS.fullmatch(text):
        raise TypeError(f"handle returned {text}, of which only the address could be sent: return text, bytes, a dict or a list")
    return text.encode(), TEXT


def parse_status(value: object) -> int | None:
    text = str(int(value)) if isinstance(value, int) else value
    match = STATUS.fullmatch(text) if isinstance(text, str) else None
    return int(match[1]) if match else None


def is_headers(value: object) -> bool:
    if isinstance(value, Mapping):
        value = list(value.items())
    if isinstance(value, (list, tuple)):
        return all(isinstance(p, (list, tuple)) and len(p) == 2 and isinstance(p[0], str) and HEADER_NAME.fullmatch(p[0]) for p in value)
    return hasattr(type(value), "to_wsgi_list")  # Flask's Headers


def split_result(result: object) -> tuple[Any, int | None, Any]:
    """Return the body of a result, and its status and headers if it has any."""
    if isinstance(result, dict) and result.keys() & {"statusCode", "body", "headers"}:
        status = (parse_status(result["statusCode"]) or int(result["statusCode"])) if "statusCode" in result else None
        return result.get("body"), status, result.get("headers")
    # Other tuples, such as (640, 480) and named ones, are data.
    if type(result) is tuple and len(result) in (2, 3) and type(result[0]) not in (bool, int, float):
        status = parse_status(result[1])
        headers = result[2] if len(result) == 3 else None
        if status and (headers is None or is_headers(headers)):
            return result[0], status, headers
        if len(result) == 2 and is_headers(result[1]):
            return result[0], None, result[1]
    return result, None, None


def parse_result(result: object, environ: dict[str, Any]) -> tuple[int, list[tuple[str, Any]], bytes | bytearray | Stream]:
    """Return status, headers and body. environ is the request, for a response of Flask."""
    body, status, given = split_result(result)
    if isinstance(body, Exception) and hasattr(body, "get_response"):  # Flask's HTTPException
        body = body.get_response(environ)
    if hasattr(type(body), "get_wsgi_response"):  # some objects, such as parsed HTML, claim every attribute
        chunks, line, defaults = body.get_wsgi_response(environ)
        defaults = [(name, value) for name, value in defaults if name.lower() != "date"]  # the server adds it
        default_status = int(line.split()[0])
        if body.is_sequence:
            content: bytes | bytearray | Stream = body.get_data()
            body.close()
        else:
            content = Stream(chunks)
    else:
        content, content_type = encode_body(body)
        default_status, defaults = 200, [("Content-Type", content_type)] if content_type else []

    status = default_status if status is None else status
    if not 200 <= status <= 599:
        raise ValueError(f"statusCode {status} is not between 200 and 599")
    pairs = given.items() if isinstance(given, Mapping) else given or []
    headers = [(name, one) for name, value in pairs for one in (value if isinstance(value, (list, tuple)) else [value])]
    names = {name.lower() for name, _ in headers}
    headers += [(name, value) for name, value in defaults if name.lower() not in names]
    for name, value in headers:
        if set(f"{name}{value}") & set("\r\n"):
            raise ValueError(f"header {name!r} contains a line break")
        f"{name}: {value}".encode("latin-1")  # raises an error for characters that headers cannot contain
    return status, headers, content
