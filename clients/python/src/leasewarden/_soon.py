"""Calls functions a moment later. Starting a thread takes as long as a whole lock, so many calls share one."""

import os
import threading
from collections.abc import Callable

from ._latch import Latch

# A function is called after one to two times this many seconds.
_DELAY = 0.05


class _Batch(threading.Thread):
    def __init__(self, first: Callable[[], None]) -> None:
        super().__init__(name="leasewarden-soon", daemon=True)
        self.functions = [first]
        self.process, self.is_open = os.getpid(), True
        self.is_urgent = Latch()
        self.start()

    def run(self) -> None:
        self.is_urgent.wait(_DELAY)
        self.is_open = False
        self.is_urgent.wait(_DELAY)
        for function in self.functions:
            function()


_latest: _Batch | None = None


def call_soon(function: Callable[[], None]) -> None:
    """The function may be called twice. A lock would prevent that, but a fork or a signal handler could deadlock."""
    global _latest
    if (batch := _latest) and batch.is_open:
        batch.functions.append(function)
        if batch.is_open and batch.process == os.getpid():
            return
    _latest = _Batch(function)


def _finish() -> None:
    """Python warns if a process forks while it has a second thread."""
    for thread in threading.enumerate():
        if isinstance(thread, _Batch) and thread.process == os.getpid() and thread.is_alive():
            thread.is_urgent.set()
            thread.join()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_finish)
