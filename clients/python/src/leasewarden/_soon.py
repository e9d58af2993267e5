"""Calls functions a moment later. Starting a thread takes as long as a whole lock, so many calls share one."""

import os
from collections.abc import Callable
from threading import Event, Thread

# A function is called after one to two times this many seconds.
_DELAY = 0.05


class _Batch:
    def __init__(self, first: Callable[[], None]) -> None:
        self.functions = [first]
        self.open_in: int | None = os.getpid()
        Thread(target=self._run, name="leasewarden-soon", daemon=True).start()

    def _run(self) -> None:
        # Tests often replace `time.sleep`.
        sleep = Event().wait
        sleep(_DELAY)
        self.open_in = None
        sleep(_DELAY)
        for function in self.functions:
            function()


_latest: _Batch | None = None


def call_soon(function: Callable[[], None]) -> None:
    """The function may be called twice. A lock would prevent that, but a fork or a signal handler could deadlock."""
    global _latest
    if (batch := _latest) and batch.open_in:
        batch.functions.append(function)
        if batch.open_in == os.getpid():
            return
    _latest = _Batch(function)
