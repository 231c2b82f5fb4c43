"""The two arguments of handle."""

from __future__ import annotations

import os
from email.message import Message
from functools import cached_property
from urllib.parse import parse_qsl, unquote

from handler_request import Request, parse_headers

HOSTNAME = os.getenv("HOSTNAME", "localhost")


class Headers(Message):
    """Names ignore case. Unlike in Message, a missing one raises KeyError."""

    def __init__(self, head: str) -> None:
        super().__init__()
        self._head = head
        del self._headers

    @cached_property
    def _headers(self) -> list[tuple[str, str]]:
        """Message keeps its fields under this name. Most handlers read none, so they are parsed late."""
        return parse_headers(self._head)

    def __getitem__(self, name: str) -> str:
        value = self.get(name)
        if value is None:
            raise KeyError(name)
        return value


class Event:
    """A request. body is bytes. query contains the first value of each name."""

    def __init__(self, request: Request) -> None:
        self.method = request.method
        self.path = unquote(request.path)
        self.headers = Headers(request.head)
        self.body = request.body
        self.query: dict[str, str] = {}
        if request.query:
            for name, value in parse_qsl(request.query, keep_blank_values=True):
                self.query.setdefault(name, value)


class Context:
    def __init__(self) -> None:
        self.hostname = HOSTNAME
