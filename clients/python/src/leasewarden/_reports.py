"""Tells the server that the work shows progress, and how it has ended. A report that fails never disturbs the work."""

import logging
from contextlib import closing, suppress
from http.client import HTTPException
from threading import Event, Thread

from ._clock import monotonic
from ._endings import ignoring, is_failure
from ._latch import Latch
from ._server import BRIEF, Address, Json, LockError, Request

DEADLINE = 2.0
# The server lets a lag grow until it hears of a new one.
_LAG_PAUSE = 1.0
# The server keeps 256 bytes. It would refuse a large body, and the outcome with it.
_MESSAGE_MAX = 300
_ERRORS = OSError, HTTPException, LockError, ValueError

_log = logging.getLogger("leasewarden")


class Reports:
    """The reports of one leadership. It has no `instance` during the wait and in a forked child, and sends nothing."""

    def __init__(self, stream: str, address: Address) -> None:
        self._stream, self._address = stream, address
        self.instance: str | None = None
        self.failure: str | None = None
        self._outcome = "stopped"
        self._progress_at = 0.0
        self._has_news, self._has_ended = Event(), Latch()
        self._pause: float | None = None
        self._behind_since: float | None = None
        self._problem: tuple[str, float] | None = None
        self._skipped = 0

    def begin(self, line: Json, remaining: float) -> None:
        """From now on, the server takes a close without an outcome for a crash. In a session, it does so already."""
        if "session" not in line:
            self._send("progress", {}, min(DEADLINE, remaining / 4))
        if "progress_ms" in line:
            self._relay_every(line["progress_ms"] / 1000)

    def progress(self) -> None:
        self._progress_at = monotonic()
        self._wake()

    def set_lag(self, seconds: float) -> None:
        self._behind_since = monotonic() - seconds
        self._relay_every(_LAG_PAUSE)
        self._wake()

    def count_skip(self) -> None:
        self._skipped += 1
        self._wake()

    def set_problem(self, problem: str | None) -> None:
        """Says what keeps work that still runs from getting on. The server knows a few fixed names."""
        if problem or self._problem:
            since = self._problem[1] if self._problem else monotonic()
            self._problem = (problem, since) if problem else None
            self._relay_every(_LAG_PAUSE)
            self._wake()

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
        elif is_failure(error, is_valid=is_valid):
            self.fail(type(error).__name__)
        if is_lost:
            self.fail("lost the lock")

    def is_stopped(self) -> bool:
        return self._outcome == "stopped" and self.failure is None

    def end(self) -> None:
        self._send("outcome", self._last_report(), DEADLINE)

    def end_at_once(self) -> bool:
        """Like `end`, but needs no other thread, because it blocks only briefly. Call `end` if this returns false."""
        with ignoring(*_ERRORS), closing(self._request("outcome", self._last_report())) as request:
            if request.send_at_once():
                request.reply_within(BRIEF)
                request.read()
                return True
        return False

    def give_up(self, session: str) -> None:
        """The grant may be on its way, and a close alone would then look like a crash."""
        with suppress(*_ERRORS):
            self._request("outcome", {"instance": session, "outcome": "stopped"}).call(DEADLINE)

    def _last_report(self) -> Json:
        self._has_ended.set()
        self._has_news.set()
        return {"outcome": self._outcome} if self.failure is None else {"outcome": "failed", "message": self.failure}

    def _wake(self) -> None:
        if not self._has_news.is_set():
            self._has_news.set()

    def _relay_every(self, pause: float) -> None:
        is_first, self._pause = self._pause is None, min(self._pause or pause, pause)
        if is_first and self.instance is not None:
            Thread(target=self._relay, name="leasewarden-progress", daemon=True).start()

    def _relay(self) -> None:
        # New progress goes out at once after a pause. A fixed beat would be too late for work with long steps.
        while not self._has_ended.wait(self._pause) and self._has_news.wait():
            self._has_news.clear()
            if self._has_ended.is_set():
                return
            now, behind_since, problem = monotonic(), self._behind_since, self._problem
            body: Json = {"age_ms": round((now - self._progress_at) * 1000)}
            if behind_since is not None:
                body["lag_ms"] = max(0, round((now - behind_since) * 1000))
            # A new problem waits for the next report. Otherwise many short ones would look like one that lasts.
            if problem and now - problem[1] >= _LAG_PAUSE:
                body["problem"] = problem[0]
            if not self._send("progress", body, DEADLINE) or problem:
                self._has_news.set()

    def _send(self, action: str, body: Json, timeout: float) -> bool:
        """Returns false if another try may succeed."""
        if self.instance is None:
            return True
        try:
            self._request(action, body).call(timeout)
        except _ERRORS as error:
            # With 409, the leadership is over.
            if not (isinstance(error, LockError) and error.status == 409):
                _log.warning("cannot report the %s of %r: %r", action, self._stream, error)
                return False
        return True

    def _request(self, action: str, body: Json) -> Request:
        headers = [f"Leasewarden-Skipped: {self._skipped}"] if self._skipped else []
        return Request(self._address, self._stream, action, {"instance": self.instance, **body}, *headers)
