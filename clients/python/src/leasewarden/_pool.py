"""Keeps connections to the server for the next request.

The end of a connection releases its lock, so no other process may have a copy of one that we use again.
"""

import atexit
import os
import socket
import sys
from collections import deque
from contextlib import suppress

from ._clock import monotonic

# The server closes a connection after 10 idle seconds. Busy ones expire too, because we never learn of a fork in C.
_LIFE = 5
# A burst of callers must not use up the program's files for good.
_MOST_IDLE = 256


class Pool:
    """The idle connections to one server. Threads share it without a lock, because each step on a deque is atomic."""

    def __init__(self) -> None:
        self._idle: deque[tuple[socket.socket, float]] = deque()

    def take(self) -> tuple[socket.socket, float] | None:
        """Returns a connection, and when it was opened."""
        with suppress(IndexError):
            while not _forks:
                # In turn, so that no expired connection stays behind the others.
                connection, opened = self._idle.popleft()
                if monotonic() - opened < _LIFE:
                    return connection, opened
                connection.close()
        return None

    def keep(self, connection: socket.socket, opened: float) -> None:
        # After a fork, the child has a copy of each connection that was in use.
        if len(self._idle) < _MOST_IDLE and self in _pools.copy().values() and not _may_fork_in_secret():
            self._idle.append((connection, opened))
        else:
            connection.close()

    def clear(self) -> None:
        with suppress(IndexError):
            while True:
                self._idle.pop()[0].close()


# By process and class of socket too, because C code may fork without telling Python, and gevent may patch it late.
_pools: dict[tuple[int, type, str], Pool] = {}
# One entry for each fork that is under way. Other threads may run between the fork and its hooks.
_forks: list[None] = []


def _may_fork_in_secret() -> bool:
    """uWSGI forks its workers without telling Python. The process that does so is no worker yet."""
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    return worker_id is not None and worker_id() == 0


def pool_of(url: str) -> Pool:
    key = os.getpid(), socket.socket, url
    return _pools.get(key) or _pools.setdefault(key, Pool())


@atexit.register
def _close_all() -> None:
    with suppress(KeyError):
        while True:
            _pools.popitem()[1].clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_parent=_close_all, after_in_child=_close_all)
    os.register_at_fork(before=lambda: _forks.append(None), after_in_parent=_forks.pop, after_in_child=_forks.clear)
