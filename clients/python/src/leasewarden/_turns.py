"""The decisions that threads and asyncio share: whether a job has run, and when to compete again."""

import logging
import random
from collections.abc import Iterator
from contextlib import contextmanager

from ._campaign import RETRY_PAUSE, Campaign, Flag
from ._clock import monotonic
from ._endings import Cancelled, is_failure, must_pass
from ._options import Options, warn_once
from ._server import LockError

_LONGEST_PAUSE = 60
# Work that returns sooner, without a look at its leadership, has only started something.
_AT_ONCE = 1
_KEEP_WORKING = (
    "If it has started a scheduler, a thread or a task, wait for `leadership.stopping`, and stop that before you "
    "return. If it does one step, repeat that `while leadership.is_valid()`. For a scheduled job, use `run_job`"
)

_log = logging.getLogger("leasewarden")


class Run:
    """One call of `run_job`. It swallows the errors that mean a skipped run, and raises after an interrupted one."""

    def __init__(self) -> None:
        self._campaign: Campaign | None = None

    @property
    def has_begun(self) -> bool:
        return self._campaign is not None

    def __enter__(self) -> Run:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        if self._campaign is None:
            return isinstance(error, Cancelled) or (isinstance(error, LockError) and error.code == "held")
        if error is None:
            self._campaign.check_complete()
        return False

    def begin(self, campaign: Campaign) -> None:
        campaign.check_held()
        self._campaign = campaign


class Turns:
    """Lead inside `next`, call `begin` and `returned` around the work, and then `rest`."""

    def __init__(self, options: Options, restart: bool, shutdown: Flag) -> None:
        if shutdown is None:
            raise TypeError("shutdown must be an Event, but is None")
        if not isinstance(restart, bool):
            raise TypeError(f"restart must be True or False, but is {restart!r}")
        self.restart = restart
        self.is_cancelled = False
        self._options, self._shutdown = options, shutdown
        self._begun: float | None = None
        self._campaign: Campaign | None = None
        self._is_first = True
        self._backoff = 0.0
        self._pause = 0.0

    @contextmanager
    def next(self) -> Iterator[None]:
        try:
            yield
        except Cancelled:
            # This may come from a call inside the work, with an event other than ours.
            self._pause = RETRY_PAUSE
        except BaseException as error:
            if self._begun is None and not isinstance(error, Exception):
                raise
            if must_pass(error):
                # In a thread, `sys.exit` ends only that thread, and prints nothing.
                if is_failure(error, is_valid=False):
                    stream, kind = self._options.stream, type(error).__name__
                    _log.error("the work of %r has raised %s, so this process no longer competes", stream, kind)
                raise
            if not self._survives(error):
                raise

    def begin(self, campaign: Campaign) -> None:
        self._is_first = self._campaign is None
        self._begun, self._campaign = monotonic(), campaign

    def returned(self, campaign: Campaign) -> None:
        if campaign.reports.failure is not None:
            self._pause = self._back_off() if self.restart else RETRY_PAUSE
            return
        self._backoff = 0
        if campaign.is_valid():
            # Work that returns at once must not flood the store.
            self._pause = RETRY_PAUSE
            if not self._options.min_hold:
                self._object_to_return(campaign)

    def _object_to_return(self, campaign: Campaign) -> None:
        """Other work may be right: a consumer may return when its broker disconnects, or after each batch."""
        event = f"the work of {self._options.stream!r} has returned"
        is_quick = self._begun is not None and monotonic() - self._begun < _AT_ONCE
        if self._is_first and is_quick and not campaign.has_asked:
            campaign.fail("returned at once")
            campaign.refuse(RuntimeError(f"{event} at once, which releases the lock. {_KEEP_WORKING}"))
        warn_once(f"{event} while this process leads, so each replica will run it in turn. {_KEEP_WORKING}")

    def _survives(self, error: BaseException) -> bool:
        """Logs the error in either case, because nobody may ever ask a task or a thread pool for it."""
        stream, has_begun = self._options.stream, self._begun is not None
        event = f"the work of {stream!r} has failed" if has_begun else f"cannot lead {stream!r}"
        is_bad_request = not has_begun and isinstance(error, LockError) and error.status == 400
        is_mistake = is_bad_request or (self._campaign is not None and self._campaign.is_refused)
        if self.restart and (self.is_cancelled or self._shutdown.is_set()):
            _log.error("%s during the shutdown", event, exc_info=error)
            return True
        if self.restart and not is_mistake:
            self._pause = self._back_off()
            _log.error("%s. Competing again in %.1f s at the earliest", event, self._pause, exc_info=error)
            return True
        advice = ". To compete again after a failure, pass restart=True" if has_begun and not is_mistake else ""
        _log.error("%s, so this process no longer competes%s", event, advice, exc_info=error)
        return False

    def rest(self) -> Iterator[float]:
        """The pause in short steps, so that a shutdown ends it. `Event.wait` could deadlock with a signal handler."""
        end, self._pause, self._begun = monotonic() + self._pause, 0, None
        while (left := end - monotonic()) > 0 and not self._shutdown.is_set():
            yield min(left, 0.1)

    def _back_off(self) -> float:
        if self._begun is not None and monotonic() - self._begun >= self._options.ttl:
            self._backoff = 0
        self._backoff = min(self._backoff * 2 or RETRY_PAUSE, _LONGEST_PAUSE)
        # So that replicas that fail together do not retry together. The program may have seeded `random`.
        return self._backoff * random.SystemRandom().uniform(0.5, 1)
