"""Serves function/handler.py on loopback, for fwatchdog in http mode.

Nothing here catches SIGTERM, so fwatchdog sends it only after the last request, unless the handler listens for it."""

import importlib
import importlib.util
import os
import re

from handler_loop import LOOP
from handler_server import serve_in_background
from handler_thread import watch_threads

HANDLER = "function.handler"


def start() -> None:
    """Import the handler, and serve it in the background."""
    watch_threads()
    handler = importlib.import_module(HANDLER)
    serve_in_background(int(os.getenv("http_port", "5000")), handler)


def is_imported_in_loop() -> bool:
    """Some async clients can be made only while a loop runs, but asyncio.run works only while none
    does. So the handler's source decides."""
    spec = importlib.util.find_spec(HANDLER)
    if spec is None or spec.origin is None:
        return False  # the import says what is wrong
    with open(spec.origin, "rb") as file:
        source = file.read()
    is_async = re.search(rb"^async def handle\(", source, re.MULTILINE)
    runs_own_loop = re.search(rb"^(?![\s#]).*(asyncio\.run|run_until_complete)\(", source, re.MULTILINE)
    return is_async is not None and runs_own_loop is None


if __name__ != "__main__":
    importlib.import_module(HANDLER)  # in the fork server of multiprocessing, whose workers then share it
elif is_imported_in_loop():
    LOOP.run(start)
else:
    start()
    LOOP.run_when_needed()
