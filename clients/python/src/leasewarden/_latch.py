"""An event that stays set."""

import math
from threading import TIMEOUT_MAX, Event, current_thread, main_thread

from ._clock import monotonic
from ._options import warn_once

# Python runs signal handlers only in the main thread, and does not wake that if another thread has got the signal.
# That happens after Ctrl-Z, for example. So the main thread never sleeps for longer than this.
SIGNAL_CHECK = 0.5
NO_CLEAR = "`stopping` and `lost` stay set, so `clear` does nothing. Use an event of your own"


class Latch(Event):
    """Each lock has several, and mostly ends before anybody waits for one. So only a wait pays for a real `Event`."""

    def __init__(self) -> None:
        self._flag = False
        self._waiters: list[Event] = []

    def is_set(self) -> bool:
        return self._flag

    def set(self) -> None:
        self._flag = True
        for waiter in self._waiters.copy():
            waiter.set()

    def clear(self) -> None:
        """Otherwise one part of the work could hide the end of the leadership from the others."""
        warn_once(NO_CLEAR)

    def wait(self, timeout: float | None = None) -> bool:
        if self._flag:
            return True
        end = math.inf if timeout is None else monotonic() + timeout
        step = SIGNAL_CHECK if current_thread() is main_thread() else TIMEOUT_MAX
        self._waiters.append(waiter := Event())
        try:
            while not self._flag and (left := end - monotonic()) > 0:
                waiter.wait(min(left, step))
        finally:
            self._waiters.remove(waiter)
        return self.is_set()
