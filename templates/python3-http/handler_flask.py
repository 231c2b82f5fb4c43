"""Gives the handler Flask's request context, if it has imported Flask. jsonify and send_file need it."""

from __future__ import annotations

import io
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import lru_cache
from typing import Any
from urllib.parse import unquote

from handler_request import Request, parse_headers


@lru_cache(maxsize=1)
def new_app(app_class: type) -> Any:
    return app_class(__name__)


def flask_app() -> Any:
    """Return None unless the handler has imported Flask, which would slow the start of all others."""
    app_class = getattr(sys.modules.get("flask"), "Flask", None)
    return new_app(app_class) if app_class else None


def wsgi_environ(request: Request) -> dict[str, Any]:
    """Return a request as PEP 3333 describes it."""
    environ: dict[str, Any] = {
        "REQUEST_METHOD": request.method,
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(request.path, "latin-1"),
        "QUERY_STRING": request.query,
        "CONTENT_LENGTH": str(len(request.body)),
        "SERVER_NAME": "localhost",
        "SERVER_PORT": "80",
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": "http",
        "wsgi.input": io.BytesIO(request.body),
        "wsgi.errors": sys.stderr,
    }
    for name, value in parse_headers(request.head):
        # The body is already decoded. A name with "_" could pose as the one with "-".
        if name.lower() != "transfer-encoding" and "_" not in name:
            key = "HTTP_" + name.upper().replace("-", "_")
            environ[key] = f"{environ[key]}, {value}" if key in environ else value
    environ["CONTENT_TYPE"] = environ.get("HTTP_CONTENT_TYPE", "")
    return environ


def aborts() -> tuple[type[Exception], ...]:
    """Return the type of the exceptions that flask.abort raises, if the handler has imported Flask."""
    return (sys.modules["werkzeug.exceptions"].HTTPException,) if flask_app() else ()


def request_context(request: Request) -> AbstractContextManager[None]:
    app = flask_app()
    return pushed(app.request_context(wsgi_environ(request))) if app else nullcontext()


@contextmanager
def pushed(context: Any) -> Iterator[None]:
    context.push()
    try:
        yield
    finally:
        with suppress(AssertionError):  # the handler has left the context of its own app on top
            context.pop()
