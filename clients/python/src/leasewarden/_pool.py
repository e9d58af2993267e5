"""Keeps connections to the server for the next request.

The end of a connection releases its lock, so no other process may have a copy of one that we use again.
"""

import atexit
import os
from contextlib import suppress
from http.client import HTTPConnection

from ._clock import monotonic

# The server closes a connection after 10 idle seconds.
_LONGEST_IDLE = 5
# A burst of callers must not use up the program's files for good.
_MOST_IDLE = 128


class Pool:
    """The idle connections to one server. Threads share it without a lock, because each step on the list is atomic."""

    def __init__(self) -> None:
        self._idle: list[tuple[HTTPConnection, float]] = []

    def take(self) -> HTTPConnection | None:
        self._close_older_than(_LONGEST_IDLE)
        with suppress(IndexError):
            return None if _forks else self._idle.pop()[0]
        return None

    def keep(self, connection: HTTPConnection) -> None:
        # After a fork, the child has a copy of each connection that was in use.
        if connection.sock and len(self._idle) < _MOST_IDLE and self in _pools.copy().values():
            self._idle.append((connection, monotonic()))
        else:
            connection.close()

    def clear(self) -> None:
        self._close_older_than(0)

    def _close_older_than(self, seconds: float) -> None:
        with suppress(IndexError):
            while monotonic() - self._idle[0][1] >= seconds:
                self._idle.pop(0)[0].close()


# By process too, because uWSGI forks without telling Python.
_pools: dict[tuple[int, str], Pool] = {}
# One entry for each fork that is under way. Other threads may run between the fork and its hooks.
_forks: list[None] = []


def pool_of(url: str) -> Pool:
    key = os.getpid(), url
    return _pools.get(key) or _pools.setdefault(key, Pool())


@atexit.register
def _close_all() -> None:
    with suppress(KeyError):
        while True:
            _pools.popitem()[1].clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_parent=_close_all, after_in_child=_close_all)
    os.register_at_fork(before=lambda: _forks.append(None), after_in_parent=_forks.pop, after_in_child=_forks.clear)
