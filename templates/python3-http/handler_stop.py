"""Finishes the running requests after SIGTERM, and then exits."""

import os
import select
import signal
import socket
import time
from socketserver import BaseServer

# The connections that have a running request.
awaited: set[socket.socket] = set()

POLL_SECONDS = 0.02


def has_client(connection: socket.socket) -> bool:
    """A request without a client may never end, so a stop does not wait for it."""
    try:
        poll = select.poll()
        poll.register(connection, select.POLLIN)
        return not poll.poll(0) or connection.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT) != b""
    except (BlockingIOError, TimeoutError):  # the request's thread has read the data first
        return True
    except (OSError, ValueError):  # it is closed
        return False


def finish_requests() -> None:
    while any(has_client(connection) for connection in awaited.copy()):
        time.sleep(POLL_SECONDS)


def finish_requests_and_die(*_: object) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    finish_requests()
    os.kill(os.getpid(), signal.SIGTERM)


def block_signal() -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])


def unblock_signal() -> None:
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])


def restore_default() -> None:
    """The workers of multiprocessing must die of the signal, also if it comes right after the fork."""
    if signal.getsignal(signal.SIGTERM) is finish_requests_and_die:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    unblock_signal()


def serve_until_signal(server: BaseServer) -> None:
    """Leaves the signal to a handler that listens for it. Its sys.exit then waits for the requests."""
    if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, finish_requests_and_die)
        os.register_at_fork(before=block_signal, after_in_parent=unblock_signal, after_in_child=restore_default)
    try:
        server.serve_forever()
    except SystemExit:
        finish_requests()
        raise
