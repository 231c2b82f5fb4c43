"""The two arguments of handle."""

from __future__ import annotations

import os
from email.message import Message
from functools import cached_property
from urllib.parse import parse_qsl, unquote

from handler_request import Request

HOSTNAME = os.getenv("HOSTNAME", "localhost")


class Headers(Message):
    """Names ignore case. Unlike in Message, a missing one raises KeyError."""

    def __getitem__(self, name: str) -> str:
        value = self.get(name)
        if value is None:
            raise KeyError(name)
        return value


class Event:
    """A request. body is bytes. query contains the first value of each name."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self.method = request.method
        self.path = unquote(request.path)
        self.body = request.body
        self.query: dict[str, str] = {}
        if request.query:
            for name, value in parse_qsl(request.query, keep_blank_values=True):
                self.query.setdefault(name, value)

    @cached_property
    def headers(self) -> Headers:
        headers = Headers()
        for name, value in self._request.headers():
            headers.set_raw(name, value)
        return headers


class Context:
    def __init__(self) -> None:
        self.hostname = HOSTNAME
