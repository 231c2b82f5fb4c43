"""An ASGI app that responds with the scheme and the client's address, as its server reports them."""

from collections.abc import Awaitable, Callable
from typing import Any


async def app(scope: dict[str, Any], _: object, send: Callable[[dict[str, Any]], Awaitable[None]]) -> None:
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": f"{scope['scheme']} {scope['client'][0]}".encode()})
