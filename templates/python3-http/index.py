"""Serves function/handler.py on loopback, for fwatchdog in http mode.

Nothing here catches SIGTERM, so fwatchdog sends it only after the last request, unless the handler listens for it."""

import importlib
import importlib.util
import os
import re
import threading

from handler_loop import LOOP
from handler_server import Server

HANDLER = "function.handler"


def start() -> None:
    """Import the handler, and serve it in the background."""
    handler = importlib.import_module(HANDLER)
    server = Server(int(os.getenv("http_port", "5000")), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def has_async_handle() -> bool:
    """Read the handler's source without running it."""
    spec = importlib.util.find_spec(HANDLER)
    if spec is None or spec.origin is None:
        return False  # the import says what is wrong
    with open(spec.origin, "rb") as source:
        return re.search(rb"^async def handle\(", source.read(), re.MULTILINE) is not None


if __name__ == "__main__":
    # Some async clients can be made only while a loop runs. Other handlers may call asyncio.run at
    # their import, which works only while none runs.
    if has_async_handle():
        LOOP.run(start)
    else:
        start()
        LOOP.run_when_needed()
