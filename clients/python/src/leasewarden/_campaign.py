"""One wait for a lock, and the leadership that follows.

A thread reads the server's lines, so neither the work nor a blocked event loop delays them. Closing the connection
releases the lock. So once the work may have begun, only `close` does that.

Most plain locks are free, and are over before a thread could start. So the caller itself reads such a grant, and the
thread starts only if the work lasts.
"""

import logging
import math
import os
import socket
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPException
from threading import Event, Lock, Thread
from typing import NoReturn, Protocol

from ._clock import monotonic
from ._endings import Cancelled, is_shutdown
from ._latch import Latch
from ._options import Options
from ._reports import DEADLINE, Reports
from ._server import BRIEF, Json, LockError, parse_url
from ._soon import call_soon
from ._terms import SILENCE, Terms

RETRY_PAUSE = 1
# A plain lock logs a wait that is longer.
QUIET_WAIT = 2
# A job with a short hold still waits this long for the server's first line.
_SHORTEST_SILENCE = 2
# A lock that was lost before we read of it, or a server that is away, perhaps behind a gateway.
_PASSING = {409, 502, 503, 504}

_log = logging.getLogger("leasewarden")


class Flag(Protocol):
    """An event of `threading` or `asyncio`."""

    def is_set(self) -> bool: ...


class Campaign:
    """After it has set one of its events, it calls `notify`, from any thread."""

    def __init__(self, options: Options, shutdown: Flag | None, notify: Callable[[], None] = lambda: None) -> None:
        self.stream, self.address, self._body = options.stream, parse_url(options.url), options.body
        self.ttl, self._kind = options.ttl, options.kind
        # When this replica became a standby. A loop of calls sets it to its own start.
        self.competing_since = monotonic()
        self._deadline = None if options.wait is None else monotonic() + options.wait
        # A server that has stood still may read a job's request after the hold of the same run has ended.
        is_due_once = options.wait == 0 and options.min_hold > 0
        self._first_silence = min(max(options.min_hold / 2, _SHORTEST_SILENCE), SILENCE) if is_due_once else SILENCE
        self.reports = Reports(self.stream, self.address)
        self.decided, self.stopping, self.lost, self._closed = Latch(), Latch(), Latch(), Latch()
        # A request to stop cannot cut the work short while the work has no way to know of it.
        self.may_see_stop = False
        # Whether the work has ever asked if it still leads.
        self.has_asked = False
        # The caller's cancellation may be raised after work that has returned by itself.
        self.has_returned = False
        self.is_refused = False
        self._is_nested = self._is_shut_down = self._was_lost = self._was_stopped = False
        self._shutdown, self._notify = shutdown, notify
        self._outcome: int | Exception = Cancelled()
        self._until = 0.0
        self._until_lock = Lock()
        # Either the wait ends or the work begins. `_until` stays 0 unless the work begins.
        self._begin_lock = Lock()
        self._terms: Terms | None = None
        # Taken for good by the one who reads the remaining lines: a thread, or `close`.
        self._reader = Lock()
        # Only for a session that has begun. The thread sets it when it has read the last line.
        self._all_read: Latch | None = None

    def start(self, *, is_nested: bool) -> socket.socket | None:
        """Call `go_on` next. If this returns a socket, first wait briefly until that is readable."""
        self._is_nested = is_nested
        if self.is_shut_down():
            raise Cancelled
        _open.add(self)
        if self._kind != "lock":
            return None
        request = self._new_terms().request
        return request.socket if request.send_at_once() else None

    def go_on(self, patience: float) -> None:
        """Takes a grant that arrives within `patience`, and leaves all else to a thread."""
        if self._terms and self._terms.has_grant(patience):
            line, until = self._terms.next(BRIEF)
            if monotonic() < until:
                self._begin(line, until)
                # With a very short TTL, the first renewal cannot wait.
                if self.remaining() > 1:
                    return call_soon(self._start_threads_late)
        self._start_threads()

    def _start_threads(self) -> None:
        if self._reader.acquire(blocking=False):
            Thread(target=self._run, name="leasewarden", daemon=True).start()
            if self._shutdown:
                Thread(target=self._relay_shutdown, name="leasewarden-shutdown", daemon=True).start()

    def _start_threads_late(self) -> None:
        try:
            self._start_threads()
        except RuntimeError as error:  # the system allows no more threads
            self._lose(error)

    def token(self) -> int:
        """Returns the fencing token, or raises why there is none. Wait for `decided` first."""
        if isinstance(self._outcome, Exception):
            raise self._outcome
        return self._outcome

    def remaining(self) -> float:
        if self.lost.is_set():
            return 0
        with self._until_lock:
            return max(0, self._until - monotonic())

    def is_valid(self) -> bool:
        return not self.stopping.is_set() and not self.is_shut_down() and self.remaining() > 0

    def fail(self, message: str) -> None:
        self.reports.fail(message)
        self._set(self.stopping)

    def refuse(self, mistake: Exception) -> NoReturn:
        """For a mistake in the program, which `restart` would only repeat."""
        self.is_refused = True
        raise mistake

    def shut_down(self) -> None:
        """Ends the wait, or asks the work to stop, for a reason of this program rather than of the server."""
        with self._begin_lock:
            self._is_shut_down = True
            # The first report of progress uses up a job's run, so after it the work must be called.
            if not self._until:
                self.decided.set()
        self._set(self.stopping)

    def end(self, error: BaseException | None) -> None:
        """Notes the outcome, and tells the work that it no longer leads. The lock stays held until `close`."""
        with self._begin_lock:
            if self._until:
                self._settle(None if self.has_returned else error)
            self._set(self.lost, self.stopping)

    def _settle(self, error: BaseException | None) -> None:
        self._was_lost = not self.remaining()
        if self._was_lost and not self.lost.is_set():
            # This process was paused, and the work has noticed the end before the thread that reads the lines.
            _log.warning("no longer leading %r: the lock was not renewed in time", self.stream)
        is_job = self._kind == "job"
        if is_job and error is not None and is_shutdown(error):
            self._is_shut_down = True
        # The program must not go on after a plain lock if it is shutting down, as after a migration.
        may_excuse = is_job or (self._kind == "lock" and not self.is_shut_down())
        is_excused = may_excuse and error is None and not self.may_see_stop and not self._was_lost
        self.reports.settle(error, is_valid=is_excused or self.is_valid(), is_lost=self._was_lost)
        self._was_stopped = self.reports.is_stopped()
        # After the server's request, only the server knows whether that was a shutdown or a pause.
        if is_job and self._was_stopped and self.is_shut_down():
            self.reports.fail("interrupted by a shutdown")

    def log_wait(self) -> None:
        """A warning, because a program that is starting has often not set up its log yet."""
        if not self.decided.is_set():
            _log.warning("waiting for the lock %r", self.stream)

    def check_complete(self) -> None:
        """Raises unless the work was free to run to its end. Call it after `end`."""
        is_job = self._kind == "job"
        if self._was_lost:
            event = "has lost its lock" if is_job else "was lost"
        elif self._was_stopped:
            event = "was stopped" if is_job else "was released after a request to stop"
        elif self.reports.failure is not None and not is_job:
            event = f"was released after a failure ({self.reports.failure})"
        else:
            return
        subject, repeat = ("job", "let it run again") if is_job else ("lock", "repeat it")
        detail = f"the {subject} {self.stream!r} {event}, so its work may be unfinished. Check that before you {repeat}"
        raise LockError({"status": 409, "code": "interrupted", "detail": detail})

    def check_held(self) -> None:
        """Short work never asks whether it still leads, and this process may have been busy since it got the lock."""
        if not self.remaining():
            raise LockError({"status": 409, "code": "expired", "detail": "lost the lock before the work began"})

    def close(self, patience: float = DEADLINE) -> None:
        """Sends the outcome, and releases the lock. After `patience`, that goes on in the background."""
        unread = self._terms if self._reader.acquire(blocking=False) else None
        is_reported = False
        try:
            if unread and self._until and (is_reported := self.reports.end_at_once()):
                unread.keep_connection()
        finally:
            if is_reported or not (self.reports.instance or (self._terms and self._terms.session)):
                self._disconnect(unread)
            else:
                self._close_in_thread(unread, patience if self.reports.instance else 0)

    def _close_in_thread(self, unread: Terms | None, patience: float) -> None:
        def report_and_disconnect() -> None:
            try:
                if self.reports.instance:
                    self.reports.end()
                elif self._terms and (session := self._terms.session):
                    self.reports.give_up(session)
                # With a remote server, a short lock that has found no second connection would otherwise never have one.
                if unread and self._until:
                    unread.keep_connection()
                elif self._all_read:
                    self._all_read.wait(BRIEF)
            finally:
                self._disconnect(unread)

        thread = Thread(target=report_and_disconnect, name="leasewarden-outcome", daemon=False)
        try:
            thread.start()
        except RuntimeError:  # the interpreter shuts down
            return report_and_disconnect()
        thread.join(patience)

    def _disconnect(self, unread: Terms | None) -> None:
        self._set(self._closed, self.lost, self.stopping)
        if self._terms:
            self._terms.request.abort()
        if unread:
            unread.request.close()
        _open.discard(self)

    def leave_to_parent(self) -> None:
        """Closes a forked child's copy of the connection, which would keep the lock after the parent's death."""
        if self._terms and (connection := self._terms.request.socket):
            with suppress(OSError):
                os.close(connection.detach())
        self._terms = None
        # The old events may be locked by threads that do not exist in the child.
        self.reports = Reports(self.stream, self.address)
        self.stopping = self.lost = self._closed = Latch()
        self.lost.set()
        self._until, self._begin_lock, self._was_stopped = 0, Lock(), True

    def _set(self, *events: Event) -> None:
        for event in events:
            event.set()
        self._notify()

    def is_shut_down(self) -> bool:
        return self._is_shut_down or (self._shutdown is not None and self._shutdown.is_set())

    def _relay_shutdown(self) -> None:
        # A thread cannot wait for two events at once.
        while not self.stopping.wait(0.1):
            if self.is_shut_down():
                self.shut_down()

    def time_left(self) -> float:
        return math.inf if self._deadline is None else max(0, self._deadline - monotonic())

    def _new_terms(self) -> Terms:
        wait = {} if self._deadline is None else {"wait_ms": math.ceil(self.time_left() * 1000)}
        kind = "nested" if self._kind and self._is_nested else self._kind
        self._terms = Terms(self.address, self.stream, wait | self._body, kind, has_session=self._kind == "lock")
        return self._terms

    def _run(self) -> None:
        try:
            self._compete()
        except Exception as error:
            self._outcome = error
            self._set(self.decided)

    def _compete(self) -> None:
        terms, reported = self._terms or self._new_terms(), None
        while True:
            try:
                with closing(terms.request):
                    if not self._closed.is_set():
                        self._lead(terms)
            except (OSError, HTTPException, LockError) as error:
                if isinstance(error, LockError) and (error.status not in _PASSING or not self.time_left()):
                    raise
                if not self.time_left():
                    detail = f"cannot lead {self.stream!r} through {terms.request.url}: {error!r}"
                    detail += ". Is `leasewarden serve` running?"
                    raise LockError({"status": 503, "code": "unknown", "detail": detail}) from error
                if repr(error) != reported and not self.lost.is_set():
                    reported = repr(error)
                    terms.warn_of_retry(reported)
            if self._closed.wait(min(RETRY_PAUSE, self.time_left())):
                return
            terms = self._new_terms()

    def _lead(self, terms: Terms) -> None:
        if not self.reports.instance:
            try:
                line, until = self._first_valid(terms)
            except TimeoutError:
                if terms.session:
                    self.reports.give_up(terms.session)
                raise
            if line["event"] == "stopping":
                if self.time_left():
                    return
                raise LockError({"status": 503, "code": "stopping", "detail": "asked to stop before the work began"})
            self._begin(line, until)
        if self._until:
            self._hold(terms)
        if self._all_read:
            terms.keep_connection()
            self._all_read.set()
        self._closed.wait()

    def _first_valid(self, terms: Terms) -> tuple[Json, float]:
        line, until = terms.next(self._first_silence)
        # If the server has read the request late, all grants of this connection are short by that time.
        give_up = monotonic() + SILENCE
        while monotonic() >= until:
            if monotonic() >= give_up:
                raise TimeoutError("the server's grants arrive too late")
            line, until = terms.next(SILENCE)
        return line, until

    def _begin(self, line: Json, until: float) -> None:
        with self._begin_lock:
            self.reports.instance = line["instance"]
            if not self.lost.is_set() and not self.is_shut_down():
                self._until = until
                self._all_read = Latch() if "session" in line else None
        # Otherwise the server hears of no progress, so a job leaves no hold, and another replica can run it.
        if self._until:
            self.reports.begin(line, self.remaining())
            _log.info("leading %r with the token %s", self.stream, line["token"])
            self._outcome = line["token"]
        self._set(self.decided)

    def _hold(self, terms: Terms) -> None:
        try:
            while True:
                line, until = terms.next(self._until - monotonic())
                with self._until_lock:
                    # This process was paused. The work may have seen the end, so the leadership must not come back.
                    if monotonic() >= self._until:
                        raise TimeoutError("the lock was not renewed in time")
                    self._until = until
                if line["event"] == "stopping":
                    self._set(self.stopping)
        except Exception as error:
            self._lose(error)

    def _lose(self, error: Exception) -> None:
        is_released = self.lost.is_set()
        self._set(self.lost, self.stopping)
        if not is_released:
            _log.warning("no longer leading %r: %r", self.stream, error)


_open: set[Campaign] = set()


def _after_fork() -> None:
    while _open:
        _open.pop().leave_to_parent()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
