"""Gives the handler Flask's request context, if it has imported Flask. jsonify and send_file need it."""

from __future__ import annotations

import io
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from email.message import Message
from functools import lru_cache
from typing import Any
from urllib.parse import unquote


@lru_cache(maxsize=1)
def new_app(app_class: type) -> Any:
    return app_class(__name__)


def flask_app() -> Any:
    """Return None unless the handler has imported Flask, which would slow the start of all others."""
    app_class = getattr(sys.modules.get("flask"), "Flask", None)
    return new_app(app_class) if app_class else None


def wsgi_environ(method: str, target: str, headers: Message, body: bytes) -> dict[str, Any]:
    """Return a request as PEP 3333 describes it."""
    path, _, query = target.partition("?")
    environ: dict[str, Any] = {
        "REQUEST_METHOD": method,
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(path, "latin-1"),
        "QUERY_STRING": query,
        "CONTENT_TYPE": headers.get("Content-Type", ""),
        "CONTENT_LENGTH": str(len(body)),
        "SERVER_NAME": "localhost",
        "SERVER_PORT": "80",
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": "http",
        "wsgi.input": io.BytesIO(body),
        "wsgi.errors": sys.stderr,
    }
    for name, value in headers.items():
        # The body is already decoded. A name with "_" could pose as the one with "-".
        if name.lower() != "transfer-encoding" and "_" not in name:
            key = "HTTP_" + name.upper().replace("-", "_")
            environ[key] = f"{environ[key]}, {value}" if key in environ else value
    return environ


def call_plain(handle: Callable[..., object], *args: object) -> object:
    return handle(*args)


def call_with_flask(handle: Callable[..., object], *args: object) -> object:
    try:
        return handle(*args)
    except sys.modules["werkzeug.exceptions"].HTTPException as e:  # from flask.abort
        return e


@contextmanager
def request_context(environ: dict[str, Any]) -> Iterator[Callable[..., object]]:
    """Yield a function that calls the handler, and returns its result."""
    app = flask_app()
    if app is None:
        yield call_plain
        return
    context = app.request_context(environ)
    context.push()
    try:
        yield call_with_flask
    finally:
        with suppress(AssertionError):  # the handler has left the context of its own app on top
            context.pop()
