"""Leading in a thread."""

import inspect
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import Event, current_thread

from ._campaign import QUIET_WAIT, Campaign
from ._endings import disguised
from ._lock_objects import Lock
from ._nesting import is_nested, note_hold, refuse_nesting
from ._options import Options, Seconds, check_work, must_enter, warn_once
from ._results import wait_for_result
from ._server import BRIEF
from ._turns import Run, Turns

_IS_ASYNC = "work is an async function, which would never run here. Use the function of this name in `leasewarden.aio`"


class BaseLeadership:
    """Work while `is_valid()` is true. Send `token` with each write. A forked child never leads."""

    def __init__(self, campaign: Campaign) -> None:
        self._campaign = campaign
        self.token: int = campaign.token()
        self.stream: str = campaign.stream

    def is_valid(self) -> bool:
        """Whether to go on: you lead, and nobody has asked you to stop."""
        self._campaign.has_asked = True
        if self._campaign.is_valid():
            return True
        self._campaign.may_see_stop = True
        return False

    def remaining(self) -> float:
        """For how many seconds you still lead without a renewal, also after a request to stop. 0 after a loss."""
        self._campaign.has_asked = True
        return self._campaign.remaining()

    def progress(self) -> None:
        """Tells the watchdog that the work is alive. This only notes the time, so you can call it for each event."""
        self._campaign.reports.progress()

    def fail(self, message: str) -> None:
        """Says that the work has failed, and sets `stopping`. Everybody who may read the lock can read `message`."""
        self._campaign.fail(message)


class Leadership(BaseLeadership):
    """Work while `is_valid()` is true. Send `token` with each write.

    In a forked child, `is_valid()` is false and `progress()` does nothing. The lock is released when the parent dies.
    """

    @property
    def stopping(self) -> Event:
        """Set when you should finish your work: the server asks for it, `shutdown` is set, or the lock is lost."""
        self._campaign.has_asked = self._campaign.may_see_stop = True
        return self._campaign.stopping

    @property
    def lost(self) -> Event:
        """Set when you no longer lead. Stop at once."""
        self._campaign.has_asked = True
        return self._campaign.lost


def lead(
    stream: str,
    ttl: Seconds = 15,
    *,
    watchdog: Seconds | None = None,
    wait: Seconds | None = None,
    min_hold: Seconds = 0,
    shutdown: Event | None = None,
    url: str | None = None,
) -> Lock[Leadership]:
    """Waits until this process leads the stream. The end of the `with` block releases the lock.

    An exception in the block is reported as a failure, with its type only. The report waits at most 2 seconds for
    the server, and never replaces your exception.
    With `watchdog`, the leadership is lost if the work has not called `progress` for that long.
    With `wait`, this raises a `LockError` with the code "held" if another instance leads for longer. 0 tries once.
    With `min_hold`, the lock stays held for at least that long, even if the block ends sooner.
    Setting `shutdown` ends the wait with `Cancelled`, or asks the work to stop.
    As a decorator, this takes a plain function.
    """
    options = Options(stream, ttl, watchdog=watchdog, wait=wait, min_hold=min_hold, shutdown=shutdown, url=url)
    return must_enter(Lock(options, lambda: _lead(options, shutdown)), options, "with")


def lock(
    name: str,
    ttl: Seconds = 15,
    *,
    watchdog: Seconds | None = None,
    wait: Seconds | None = None,
    shutdown: Event | None = None,
    url: str | None = None,
) -> Lock[Leadership]:
    """Waits for the lock, runs the `with` block, and releases the lock. The options are those of `lead`.

    If the lock was lost or the work was asked to stop, the end of the block raises a `LockError` with the code
    "interrupted". With any other code, the block never began. An exception of the block comes first.
    The server's request to stop counts only if `is_valid()` has returned false, or the block uses `stopping` at all.
    The lock is not reentrant: a thread that already holds it gets the code "held" at once.
    You can reuse the result, share it between threads, and decorate a plain function with it.
    If that function returns a future, or a list, tuple, set or dict of them, the call waits and raises their errors.
    """
    options = Options(name, ttl, watchdog=watchdog, wait=wait, shutdown=shutdown, url=url, kind="lock")
    return must_enter(Lock(options, lambda: _lock(options, shutdown)), options, "with")


@contextmanager
def _lock(options: Options, shutdown: Event | None) -> Iterator[Leadership]:
    options.is_entered = True
    refuse_nesting(options, current_thread())
    with _lead(options, shutdown, logs_wait=True) as leadership:
        leadership._campaign.check_held()
        yield leadership
    leadership._campaign.check_complete()


def lead_until_shutdown(
    stream: str,
    work: Callable[[Leadership], object],
    ttl: Seconds = 15,
    *,
    watchdog: Seconds | None = None,
    min_hold: Seconds = 0,
    restart: bool = False,
    shutdown: Event,
    url: str | None = None,
) -> None:
    """Calls `work` each time this process leads, until `shutdown` is set or `work` raises an exception.

    With `restart`, an exception is logged, and this process competes again after a pause.
    If the first call of `work` returns within a second, and has never asked whether it still leads, it has probably
    left something running. Without a `min_hold`, this then raises a `RuntimeError`, also with `restart`.
    """
    options = Options(stream, ttl, watchdog=watchdog, min_hold=min_hold, shutdown=shutdown, url=url)
    _check_plain(work)
    turns, began = Turns(options, restart, shutdown), time.monotonic()
    while not shutdown.is_set():
        with turns.next(), _lead(options, shutdown) as leadership:
            leadership._campaign.competing_since = began
            turns.begin(leadership._campaign)
            _call(work, leadership)
            turns.returned(leadership._campaign)
        for step in turns.rest():
            time.sleep(step)


def run_job(
    stream: str,
    work: Callable[[Leadership], object],
    *,
    min_hold: Seconds,
    ttl: Seconds = 15,
    watchdog: Seconds | None = None,
    shutdown: Event | None = None,
    url: str | None = None,
) -> bool:
    """Calls `work` unless another replica runs this job, or has begun it within `min_hold`. Returns whether it ran.

    Call this from the scheduler of each replica. Choose a `min_hold` of about half the time between two runs.
    An exception of `work` is reported as a failure, and raised. If the server cannot tell, this raises `LockError`.
    Setting `shutdown` asks the work to stop, and skips later runs.
    If the job loses its lock or sees a request to stop, this raises a `LockError` with the code "interrupted".
    It has seen the request if `is_valid()` has returned false, or if it uses `stopping` at all.
    An interrupted run counts as a failure, except after a pause or a transfer.
    """
    options = Options(stream, ttl, watchdog=watchdog, wait=0, min_hold=min_hold, shutdown=shutdown, url=url, kind="job")
    _check_plain(work)
    with Run() as run, _lead(options, shutdown) as leadership:
        run.begin(leadership._campaign)
        _call(work, leadership)
    return run.has_begun


@contextmanager
def _lead(options: Options, shutdown: Event | None, *, logs_wait: bool = False) -> Iterator[Leadership]:
    options.is_entered = True
    with suppress(KeyError, AttributeError, RuntimeError):  # no event loop runs in this thread
        sys.modules["asyncio"].get_running_loop()
        warn_once(f"leading {options.stream!r} blocks the event loop. In async code, use `leasewarden.aio`")
    campaign = Campaign(options, shutdown)
    try:
        campaign.start(is_nested=is_nested())
        campaign.go_on(BRIEF)
        if logs_wait:
            campaign.decided.wait(QUIET_WAIT)
            campaign.log_wait()
        campaign.decided.wait()
        note_hold(campaign)
        yield Leadership(campaign)
    except BaseException as error:
        campaign.end(error)
        raise
    else:
        campaign.end(None)
    finally:
        try:
            campaign.close()
        except BaseException:
            # A signal handler can raise anywhere, and the lock would then stay held for good.
            campaign.close(0)
            raise


def _check_plain(work: Callable[[Leadership], object]) -> None:
    check_work(work)
    if inspect.iscoroutinefunction(work):
        raise TypeError(_IS_ASYNC)


def _call(work: Callable[[Leadership], object], leadership: Leadership) -> None:
    try:
        result = work(leadership)
    except GeneratorExit as error:
        raise disguised(error) from error
    # A lambda or a decorator hides an async function until it is called.
    if inspect.iscoroutine(result):
        result.close()
        leadership._campaign.refuse(TypeError(_IS_ASYNC))
    wait_for_result(leadership._campaign, result, reaches_caller=False)
