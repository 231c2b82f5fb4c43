"""Converts what the handler returns to the status, headers and body of a response."""

from __future__ import annotations

import io
import json
import re
import warnings
from collections.abc import AsyncIterable, Callable, Iterable, Iterator, Mapping
from typing import Any

from handler_flask import wsgi_environ
from handler_loop import LOOP
from handler_request import Request

TEXT = "text/plain; charset=utf-8"

# A status, as a number or as text such as "404 NOT FOUND".
STATUS = re.compile(r"([2-5]\d\d)( .*)?")

HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)

# What a header cannot contain: control characters, such as line breaks, and all beyond Latin-1.
NOT_IN_HEADER = re.compile(r"[^\t\x20-\x7e\x80-\xff]")

# The server writes these itself.
FRAMING_HEADERS = {"content-length", "transfer-encoding", "connection"}

# A dict with one of these keys describes the response. Any other dict is the body.
RESPONSE_KEYS = {"statusCode", "body", "headers"}

# Beside them, such a value says no more than the status 200.
SUCCESS = {"200", "ok", "success"}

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


class Response:
    """headers are complete lines."""

    def __init__(self, status: int, headers: bytes, body: bytes | bytearray | Stream) -> None:
        self.status = status
        self.headers = headers
        self.body = body


def encode_chunk(chunk: object) -> bytes:
    if isinstance(chunk, str):
        return chunk.encode()
    if isinstance(chunk, (bytes, bytearray, memoryview)):
        return bytes(chunk)
    raise TypeError(f"the body yields a {type(chunk).__name__}, which cannot be sent: yield str or bytes")


def json_value(value: object) -> object:
    """Convert a value that JSON lacks, as Flask does."""
    # At the top of the file, these would slow the start of all handlers.
    import dataclasses
    from datetime import date, datetime, time, timezone
    from decimal import Decimal
    from email.utils import format_datetime
    from uuid import UUID

    if isinstance(value, (UUID, Decimal)):
        return str(value)
    if isinstance(value, date):
        moment = value if isinstance(value, datetime) else datetime.combine(value, time())
        moment = moment if moment.tzinfo else moment.replace(tzinfo=timezone.utc)
        return format_datetime(moment.astimezone(timezone.utc), usegmt=True)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"the body contains a {type(value).__name__}, which JSON lacks: convert it, for example with str")


JSON = json.JSONEncoder(default=json_value)


def text_of(value: object) -> str:
    """Refuse a text that only names its object, such as <Response [404]>."""
    text = str(value)
    if isinstance(value, str):
        return text
    has_only_repr = type(value).__str__ is object.__str__
    names_class = text.startswith("<") and type(value).__name__ in text
    if ADDRESS.fullmatch(text) or (has_only_repr and names_class):
        raise TypeError(f"handle returned {text}, of which only this name could be sent: return text, bytes, a dict or a list")
    return text


def encode_body(body: Any, check_client: Callable[[], None]) -> tuple[bytes | bytearray | Stream, str | None]:
    """Return a body and its default Content-Type."""
    if body is None:
        return b"", None
    if isinstance(body, (bytes, bytearray)):
        return body, None
    if isinstance(body, (dict, list)):
        return JSON.encode(body).encode(), "application/json"
    if isinstance(body, memoryview):
        return bytes(body), None
    if isinstance(body, AsyncIterable) and not isinstance(body, Iterator):
        body = LOOP.iterate(body, check_client)
    if isinstance(body, Iterator) and type(body).__str__ is object.__str__:
        stream = Stream(body)
        return stream, TEXT if stream.is_text else None
    return text_of(body).encode(), TEXT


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


def check_keys(result: dict[Any, Any]) -> None:
    """Refuse a dict that would lose its data or its status, and go out with 200."""
    lost = [key for key, value in result.items() if key not in RESPONSE_KEYS and value and str(value).lower() not in SUCCESS]
    if not lost:
        return
    reason = f"handle returned a response with the unknown keys {lost}: use statusCode and headers, and put all data into body"
    if "statusCode" not in result:
        raise TypeError(reason)
    warnings.warn(reason)


def split_result(result: object) -> tuple[Any, int | None, Any]:
    """Return the body of a result, and its status and headers if it has any."""
    if isinstance(result, dict) and not RESPONSE_KEYS.isdisjoint(result):
        if not RESPONSE_KEYS.issuperset(result):
            check_keys(result)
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


def header_text(value: object) -> str:
    return value.decode("latin-1") if isinstance(value, bytes) else f"{value}"


def header_line(name: str, value: str) -> str:
    if not HEADER_NAME.fullmatch(name):
        raise ValueError(f"{name!r} is not the name of a header")
    if NOT_IN_HEADER.search(value):
        raise ValueError(f"header {name!r} contains a line break, or another character that cannot be sent")
    return f"{name}: {value}\r\n"


def encode_headers(given: Any, defaults: list[tuple[str, str]]) -> bytes:
    """Return the lines of the handler's headers, and of those defaults that it has not replaced."""
    lines = []
    names = set(FRAMING_HEADERS)
    for name, values in given.items() if hasattr(given, "items") else given or []:
        name = header_text(name)
        if name.lower() in FRAMING_HEADERS:
            continue
        for value in values if isinstance(values, (list, tuple)) else [values]:
            lines.append(header_line(name, header_text(value)))
            names.add(name.lower())
    lines += [header_line(name, value) for name, value in defaults if name.lower() not in names]
    return "".join(lines).encode("latin-1")


def parse_result(result: object, request: Request, check_client: Callable[[], None]) -> Response:
    """check_client raises an exception once the client has left, which ends an async generator."""
    body, status, given = split_result(result)
    if isinstance(body, Exception) and hasattr(body, "get_response"):  # Flask's HTTPException
        body = body.get_response(wsgi_environ(request))
    if hasattr(type(body), "get_wsgi_response"):  # some objects, such as parsed HTML, claim every attribute
        chunks, line, defaults = body.get_wsgi_response(wsgi_environ(request))
        default_status = int(line.split()[0])
        if body.is_sequence:
            content: bytes | bytearray | Stream = body.get_data()
            body.close()
        else:
            content = Stream(chunks)
    else:
        content, content_type = encode_body(body, check_client)
        default_status, defaults = 200, [("Content-Type", content_type)] if content_type else []

    status = default_status if status is None else status
    if not 200 <= status <= 599:
        raise ValueError(f"statusCode {status} is not between 200 and 599")
    return Response(status, encode_headers(given, defaults), content)
