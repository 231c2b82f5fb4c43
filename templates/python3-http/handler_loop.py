"""Runs the coroutines and async generators of all calls on one event loop.

The methods import asyncio and queue themselves, which spares the start of handlers that do not use them."""

from __future__ import annotations

import threading
from collections.abc import AsyncIterable, Awaitable, Callable, Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio

# Only the main thread runs signal listeners. It wakes at this interval, in seconds, because the
# system may give a signal to another thread.
SIGNAL_INTERVAL = 0.5

# How often a stream that waits for its next chunk checks for its client, in seconds.
CLIENT_INTERVAL = 0.5


class Loop:
    """The main thread runs the loop, and the thread of each request waits for it."""

    loop: asyncio.AbstractEventLoop

    def __init__(self) -> None:
        self.needed = threading.Event()
        self.running = threading.Event()
        self.tasks: set[asyncio.Task[object]] = set()  # the loop keeps only weak references

    def run(self, start: Callable[[], None]) -> None:
        """Call start in the loop, and run the loop until the process exits."""
        import asyncio

        async def main() -> None:
            self.running.set()
            start()
            while True:
                await asyncio.sleep(SIGNAL_INTERVAL)

        self.loop = self.loop_of_main_thread()
        self.loop.run_until_complete(main())

    def run_when_needed(self) -> None:
        while not self.needed.wait(SIGNAL_INTERVAL):
            pass
        self.run(lambda: None)

    @staticmethod
    def loop_of_main_thread() -> asyncio.AbstractEventLoop:
        """Prefer the loop to which the handler's clients have bound themselves at their import."""
        import asyncio

        try:
            return asyncio.get_event_loop()
        except RuntimeError:
            loop = asyncio.new_event_loop()
            asyncio.set_event_loop(loop)
            return loop

    def require(self) -> None:
        if not self.running.is_set():
            self.needed.set()
            self.running.wait()

    def wait(self, awaitable: Awaitable[object]) -> object:
        """Return the result of an awaitable, or raise its exception."""
        import queue

        done: queue.SimpleQueue[asyncio.Task[object]] = queue.SimpleQueue()

        async def result() -> object:
            return await awaitable

        def begin() -> None:
            task = self.loop.create_task(result())
            self.tasks.add(task)
            task.add_done_callback(self.tasks.discard)
            task.add_done_callback(done.put)

        # This needs less CPU time than asyncio.run_coroutine_threadsafe.
        self.require()
        self.loop.call_soon_threadsafe(begin)
        return done.get().result()

    def iterate(self, source: AsyncIterable[object], check_client: Callable[[], None]) -> Iterator[object]:
        """Yield the chunks of source. Cancel it if the iterator is closed, or check_client raises an exception."""
        import asyncio
        import queue

        chunks: queue.SimpleQueue[tuple[object, asyncio.Event] | None] = queue.SimpleQueue()

        # One task runs the whole generator, because timeouts and task groups belong to their task.
        async def produce() -> None:
            try:
                async for chunk in source:
                    sent = asyncio.Event()
                    chunks.put((chunk, sent))
                    await sent.wait()
            finally:
                if hasattr(source, "aclose"):
                    await source.aclose()

        def next_chunk() -> tuple[object, asyncio.Event] | None:
            while True:
                try:
                    return chunks.get(timeout=CLIENT_INTERVAL)
                except queue.Empty:
                    check_client()

        self.require()
        producer = asyncio.run_coroutine_threadsafe(produce(), self.loop)
        producer.add_done_callback(lambda _: chunks.put(None))
        try:
            for chunk, sent in iter(next_chunk, None):
                yield chunk
                self.loop.call_soon_threadsafe(sent.set)
            producer.result()
        finally:
            producer.cancel()


LOOP = Loop()
