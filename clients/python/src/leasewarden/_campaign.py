"""One wait for a lock, and the leadership that follows.

A thread reads the server's lines, so neither the work nor a blocked event loop delays them. Closing the connection
releases the lock. So once the work may have begun, only `close` does that.
"""

import logging
import math
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from threading import Event, Lock, Thread, current_thread, main_thread
from typing import NoReturn, Protocol

from ._clock import monotonic
from ._endings import Cancelled, is_shutdown
from ._options import Options, warn_once
from ._reports import DEADLINE, Reports
from ._server import Json, LockError, Server

RETRY_PAUSE = 1
# A plain lock logs a wait that is longer.
QUIET_WAIT = 2
# Python runs signal handlers only in the main thread, and does not wake that if another thread has got the signal.
# That happens after Ctrl-Z, for example. So the main thread never sleeps for longer than this.
SIGNAL_CHECK = 0.5
# The server sends a line at least every 5 s. After this time without one, a standby connects again.
_SILENCE = 15
# A job with a short hold still waits this long for the server's first line.
_SHORTEST_SILENCE = 2
# A lock that was lost before we read of it, or a server that is away, perhaps behind a gateway.
_PASSING = {409, 502, 503, 504}
NO_CLEAR = "`stopping` and `lost` stay set, so `clear` does nothing. Use an event of your own"

_log = logging.getLogger("leasewarden")


class Flag(Protocol):
    """An event of `threading` or `asyncio`."""

    def is_set(self) -> bool: ...


class _Latch(Event):
    def clear(self) -> None:
        """Otherwise one part of the work could hide the end of the leadership from the others."""
        warn_once(NO_CLEAR)

    def wait(self, timeout: float | None = None) -> bool:
        if current_thread() is not main_thread():
            return super().wait(timeout)
        end = math.inf if timeout is None else monotonic() + timeout
        while not super().wait(min(end - monotonic(), SIGNAL_CHECK)):
            if monotonic() >= end:
                return False
        return True


class Campaign:
    """After it has set one of its events, it calls `notify`, from any thread."""

    def __init__(self, options: Options, shutdown: Flag | None, notify: Callable[[], None] = lambda: None) -> None:
        self.stream, self._url, self._body = options.stream, options.url, options.body
        self.ttl, self._kind = options.ttl, options.kind
        # When this replica became a standby. A loop of calls sets it to its own start.
        self.competing_since = monotonic()
        self._deadline = None if options.wait is None else monotonic() + options.wait
        # A server that has stood still may read a job's request after the hold of the same run has ended.
        is_due_once = options.wait == 0 and options.min_hold > 0
        self._first_silence = min(max(options.min_hold / 2, _SHORTEST_SILENCE), _SILENCE) if is_due_once else _SILENCE
        self.reports = Reports(self.stream, self._url)
        self.decided, self.stopping, self.lost, self._closed = _Latch(), _Latch(), _Latch(), Event()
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
        self._socket: socket.socket | None = None

    def start(self, *, is_nested: bool) -> None:
        self._is_nested = is_nested
        if self.is_shut_down():
            raise Cancelled
        _open.add(self)
        Thread(target=self._run, name="leasewarden", daemon=True).start()
        if self._shutdown:
            Thread(target=self._relay_shutdown, name="leasewarden-shutdown", daemon=True).start()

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
        if self.reports.instance is None:
            return self._report_and_disconnect()
        thread = Thread(target=self._report_and_disconnect, name="leasewarden-outcome", daemon=False)
        try:
            thread.start()
        except RuntimeError:  # the interpreter shuts down
            return self._report_and_disconnect()
        thread.join(patience)

    def _report_and_disconnect(self) -> None:
        try:
            self.reports.end()
        finally:
            self._disconnect()

    def _disconnect(self) -> None:
        self._set(self._closed)
        if self._socket:
            with suppress(OSError):
                # The method of SSLSocket would switch off TLS while the thread may still send.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        _open.discard(self)

    def leave_to_parent(self) -> None:
        """Closes a forked child's copy of the connection, which would keep the lock after the parent's death."""
        if self._socket:
            with suppress(OSError):
                os.close(self._socket.detach())
        # The old events may be locked by threads that do not exist in the child.
        self.reports = Reports(self.stream, self._url)
        self.stopping = self.lost = self._closed = _Latch()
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

    def _request(self) -> Json:
        return self._body if self._deadline is None else {"wait_ms": math.ceil(self.time_left() * 1000), **self._body}

    def _run(self) -> None:
        stream, reported = self.stream, None
        kind = "nested" if self._kind and self._is_nested else self._kind
        try:
            while not self._closed.is_set():
                server, answer_by = Server(self._url), monotonic() + self._first_silence
                try:
                    with closing(server.connect(self._first_silence)) as connection:
                        self._socket = connection.sock
                        if not self._closed.is_set():
                            terms = _terms(server, connection, stream, self._request(), kind, answer_by)
                            self._lead(connection.sock, terms)
                except (OSError, HTTPException, LockError) as error:
                    if isinstance(error, LockError) and (error.status not in _PASSING or not self.time_left()):
                        raise
                    if not self.time_left():
                        detail = f"cannot lead {stream!r} through {server.url}: {error!r}"
                        detail += ". Is `leasewarden serve` running?"
                        raise LockError({"status": 503, "code": "unknown", "detail": detail}) from error
                    if repr(error) != reported and not self._closed.is_set():
                        reported = repr(error)
                        _warn_of_retry(server, stream, repr(error))
                self._closed.wait(min(RETRY_PAUSE, self.time_left()))
        except Exception as error:
            self._outcome = error
            self._set(self.decided)

    def _lead(self, connection: socket.socket, terms: Iterator[tuple[Json, float]]) -> None:
        line, until = _first_valid(terms)
        if line["event"] == "stopping":
            if self.time_left():
                return
            raise LockError({"status": 503, "code": "stopping", "detail": "asked to stop before the work began"})
        with self._begin_lock:
            self.reports.instance = line["instance"]
            if not self.lost.is_set() and not self.is_shut_down():
                self._until = until
        if self._until:
            self._hold(connection, line, terms)
        else:
            # The server has heard of no progress, so a job leaves no hold, and another replica can run it.
            self._set(self.decided)
        self._closed.wait()

    def _hold(self, connection: socket.socket, line: Json, terms: Iterator[tuple[Json, float]]) -> None:
        self.reports.begin(line.get("progress_ms"), self.remaining())
        _log.info("leading %r with the token %s", self.stream, line["token"])
        self._outcome = line["token"]
        self._set(self.decided)
        try:
            while True:
                _set_deadline(connection, self._until)
                line, until = next(terms)
                with self._until_lock:
                    # This process was paused. The work may have seen the end, so the leadership must not come back.
                    if monotonic() >= self._until:
                        raise TimeoutError("the lock was not renewed in time")
                    self._until = until
                if line["event"] == "stopping":
                    self._set(self.stopping)
        except Exception as error:
            is_released = self.lost.is_set()
            self._set(self.lost, self.stopping)
            if not is_released:
                _log.warning("no longer leading %r: %r", self.stream, error)


def _warn_of_retry(server: Server, stream: str, reason: str) -> None:
    _log.warning("cannot lead %r through %s: %s. Trying again", stream, server.url, reason)


def _set_deadline(connection: socket.socket, deadline: float) -> None:
    connection.settimeout(max(deadline - monotonic(), 0.001))


def _terms(
    server: Server, connection: HTTPConnection, stream: str, options: Json, kind: str | None, answer_by: float
) -> Iterator[tuple[Json, float]]:
    """Yields each line that grants the lock, and the end of its validity. Ends only with an error."""
    asked, is_outage, is_first, sock = monotonic(), False, True, connection.sock
    headers = {"Leasewarden-Reports": "outcome"} | ({"Leasewarden-Kind": kind} if kind else {})
    _set_deadline(sock, answer_by)
    reply = server.post(connection, stream, "lead", options, headers)
    _set_deadline(sock, answer_by)
    while (text := reply.readline()).endswith(b"\n"):
        line = server.parse(text, "event")
        if line["event"] == "ended":
            raise LockError(line)
        if is_first:
            is_first = False
            sock.settimeout(_SILENCE)
        if line["event"] == "waiting":
            # Once for each outage of the store. The detail may have times, and so differ in each line.
            if "detail" in line and not is_outage:
                _warn_of_retry(server, stream, line["detail"])
            is_outage = "detail" in line
        if line["event"] in ("leading", "stopping"):
            # We may read this line late, so count the time from the request.
            sent = line["sent_ms"] / 1000
            asked = min(asked, monotonic() - sent)
            yield line, asked + sent + line["valid_ms"] / 1000
    raise ConnectionError("the connection has ended")


def _first_valid(terms: Iterator[tuple[Json, float]]) -> tuple[Json, float]:
    line, until = next(terms)
    # If the server has read the request late, all grants of this connection are short by that time.
    give_up = monotonic() + _SILENCE
    while monotonic() >= until:
        if monotonic() >= give_up:
            raise TimeoutError("the server's grants arrive too late")
        line, until = next(terms)
    return line, until


_open: set[Campaign] = set()


def _after_fork() -> None:
    while _open:
        _open.pop().leave_to_parent()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
