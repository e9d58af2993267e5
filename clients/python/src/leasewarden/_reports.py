"""Tells the server that the work shows progress, and how it has ended. A report that fails never disturbs the work."""

import logging
import math
import time
from contextlib import closing
from http.client import HTTPException
from threading import Event, Thread

from ._server import Json, LockError, Server

DEADLINE = 2.0
# The server keeps 256 bytes. It would refuse a large body, and the outcome with it.
_MESSAGE_MAX = 300
# What a handler of SIGINT or SIGTERM passes to `sys.exit`.
_SIGNAL_CODES = (130, 143)

_log = logging.getLogger("leasewarden")


class Cancelled(Exception):
    """`shutdown` was set before this process could lead."""


def watchdog_ms(watchdog: object) -> int:
    if isinstance(watchdog, bool) or not isinstance(watchdog, int | float):
        raise TypeError(f"watchdog must be a number of seconds, or None, but is {watchdog!r}")
    if not 0.1 <= watchdog < math.inf:
        raise ValueError(f"watchdog must be at least 0.1 seconds, or None, but is {watchdog!r}")
    return round(watchdog * 1000)


class Reports:
    """The reports of one leadership. Without `instance`, it sends nothing: the wait goes on, or the server is older."""

    def __init__(self, stream: str, url: str | None) -> None:
        self._stream, self._url = stream, url
        self.instance: str | None = None
        self.failure: str | None = None
        self._outcome = "stopped"
        self._progress_at = 0.0
        self._has_progress, self._has_ended = Event(), Event()

    def begin(self, progress_ms: int | None, remaining: float) -> None:
        """From now on, the server takes a close without an outcome for a crash."""
        self._send("progress", {}, min(DEADLINE, remaining / 4))
        if progress_ms is not None:
            Thread(target=self._relay, args=(progress_ms / 1000,), name="leasewarden-progress", daemon=True).start()

    def progress(self) -> None:
        self._progress_at = time.monotonic()
        if not self._has_progress.is_set():
            self._has_progress.set()

    def fail(self, message: object) -> None:
        if self.failure is None:
            # A file name may have surrogates, which the server cannot read.
            self.failure = str(message)[:_MESSAGE_MAX].encode(errors="replace").decode()

    def settle(self, error: BaseException | None, *, is_valid: bool, is_lost: bool) -> None:
        """Notes how the work has ended. The text of `error` may have the user's data, so only its type is sent."""
        if error is None:
            self._outcome = "finished" if is_valid else "stopped"
        elif isinstance(error, SystemExit) and not error.code:
            # A job that is done calls `sys.exit(0)`, and so does a handler of SIGTERM.
            self._outcome = "unknown" if is_valid else "stopped"
        elif not _is_stop(error):
            self.fail(type(error).__name__)
        if is_lost:
            self.fail("lost the lock")

    def end(self) -> None:
        self._has_ended.set()
        self._has_progress.set()
        failed = {"outcome": "failed", "message": self.failure}
        self._send("outcome", {"outcome": self._outcome} if self.failure is None else failed, DEADLINE)

    def _relay(self, pause: float) -> None:
        # New progress goes out at once after a pause. A fixed beat would be too late for work with long steps.
        while not self._has_ended.wait(pause) and self._has_progress.wait():
            self._has_progress.clear()
            if self._has_ended.is_set():
                return
            if not self._send("progress", {"age_ms": round((time.monotonic() - self._progress_at) * 1000)}, DEADLINE):
                self._has_progress.set()

    def _send(self, action: str, body: Json, timeout: float) -> bool:
        """Returns false if another try may succeed."""
        if self.instance is None:
            return True
        try:
            server = Server(self._url)
            with closing(server.connect(max(timeout, 0.001))) as connection:
                server.post(connection, self._stream, action, {"instance": self.instance, **body})
        except (OSError, HTTPException, LockError, ValueError) as error:
            # The server is older, or the leadership is over.
            if not (isinstance(error, LockError) and error.status in (404, 409)):
                _log.warning("cannot report the %s of %r: %r", action, self._stream, error)
                return False
        return True


def _is_stop(error: BaseException) -> bool:
    if isinstance(error, SystemExit):
        return error.code in _SIGNAL_CODES
    # KeyboardInterrupt and the cancellations of all frameworks do not derive from Exception.
    return isinstance(error, Cancelled) or not isinstance(error, Exception)
