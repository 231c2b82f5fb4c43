"""Notices when a handler stores something in its thread, such as a connection or an event loop.

The next call must not find that, but a new thread for every call would triple its cost."""

from __future__ import annotations

import threading

THREAD = threading.local()


class WatchedLocal(threading.local):
    __slots__ = ()

    def __setattr__(self, name: str, value: object) -> None:
        THREAD.has_state = True
        super().__setattr__(name, value)


def watch_threads() -> None:
    """Call this before the handler is imported."""
    threading.local = WatchedLocal


def thread_has_state() -> bool:
    return hasattr(THREAD, "has_state")
