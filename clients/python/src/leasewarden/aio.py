"""Leading with asyncio. To acquire, renew or release a lock yourself, use `asyncio.to_thread`.

A loss of the lock cancels the work, and again each second until it ends. So cleanup that you await has one second.
`asyncio.shield` lets it go on in the background, even beside the next leader.

If the work ignores the cancellation, the log says so.

A function in `asyncio.to_thread` or `run_in_executor` cannot be cancelled. The lock stays held until it returns, even
after your call has ended. For that, this module wraps `run_in_executor` of your event loop. Meanwhile the process does
not compete for that stream: `run_job` skips its runs, and a `wait` ends with the code "held".
"""

import asyncio
import inspect
import logging
import socket
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    nullcontext,
    suppress,
)
from functools import cached_property
from threading import get_ident

from ._campaign import QUIET_WAIT, Campaign
from ._clock import monotonic
from ._endings import disguised
from ._jobs import Jobs, is_left_behind
from ._latch import NO_CLEAR, SIGNAL_CHECK
from ._leadership import BaseLeadership
from ._lock_objects import AsyncLock
from ._nesting import is_nested, note_hold, refuse_nesting
from ._options import Options, Seconds, check_work, must_enter, warn_once
from ._results import await_result
from ._server import BRIEF, LockError
from ._turns import Run, Turns

__all__ = ["Leadership", "lead", "lead_in_background", "lead_until_shutdown", "lock", "run_job"]

# How long the outcome may block the event loop. An `await` could be cancelled, and would hide the work's error then.
_PATIENCE = 0.25
# Work can swallow a cancellation, or hang in its cleanup.
_CANCEL_AGAIN = 1
_CANCELS_BEFORE_ERROR = 3
_IGNORES = "ignores its cancellation, and may run beside the next leader. Check `is_valid()` in its loops"
_IS_PLAIN = "it blocks the event loop. Define it with `async def`, and call blocking code with `asyncio.to_thread`"

_log = logging.getLogger("leasewarden")


class _Latch(asyncio.Event):
    def clear(self) -> None:
        warn_once(NO_CLEAR)


class Leadership(BaseLeadership):
    """Like `leasewarden.Leadership`, but `stopping` and `lost` are events of asyncio."""

    def __init__(self, campaign: Campaign, stopping: asyncio.Event, lost: asyncio.Event) -> None:
        super().__init__(campaign)
        self._stopping, self._lost = stopping, lost
        self._is_cancelled = self._is_cancelled_by_loss = False

    @cached_property
    def stopping(self) -> asyncio.Event:
        self._campaign.has_asked = self._campaign.may_see_stop = True
        return self._stopping

    @cached_property
    def lost(self) -> asyncio.Event:
        self._campaign.has_asked = True
        return self._lost


Work = Callable[[Leadership], Awaitable[object]]


def lead(
    stream: str,
    ttl: Seconds = 15,
    *,
    watchdog: Seconds | None = None,
    wait: Seconds | None = None,
    min_hold: Seconds = 0,
    shutdown: asyncio.Event | None = None,
    url: str | None = None,
) -> AsyncLock[Leadership]:
    """Waits until this process leads the stream. The end of the `async with` block releases the lock.

    If the lock is lost, the block is cancelled, and this raises a `LockError` with the code "interrupted".
    A block that ends by itself raises no error, even after a request to stop. If you rely on its work, use `lock`.
    Failures, `watchdog`, `wait` and `min_hold` are as in `leasewarden.lead`.
    Setting `shutdown` ends the wait with `Cancelled`, or asks the work to stop. You can also cancel the task,
    which reaches the block at once.
    If a function that the block gave to `asyncio.to_thread` or `run_in_executor` still runs, the release waits for it.
    As a decorator, this takes an async function.
    """
    options = Options(stream, ttl, watchdog=watchdog, wait=wait, min_hold=min_hold, shutdown=shutdown, url=url)
    return must_enter(AsyncLock(options, lambda: _lead_block(options, shutdown)), options, "async with")


@asynccontextmanager
async def _lead_block(options: Options, shutdown: asyncio.Event | None) -> AsyncIterator[Leadership]:
    async with _lead(options, shutdown) as leadership:
        with _until_lost(leadership):
            yield leadership
    if leadership._is_cancelled_by_loss:
        leadership._campaign.check_complete()


def lock(
    name: str,
    ttl: Seconds = 15,
    *,
    watchdog: Seconds | None = None,
    wait: Seconds | None = None,
    shutdown: asyncio.Event | None = None,
    url: str | None = None,
) -> AsyncLock[Leadership]:
    """Like `leasewarden.lock`. A loss cancels the block, and raises a `LockError` with the code "interrupted".

    A task that already holds the lock gets the code "held" at once. Other tasks wait, even those that it has started.
    As a decorator, this takes an async function.
    """
    options = Options(name, ttl, watchdog=watchdog, wait=wait, shutdown=shutdown, url=url, kind="lock")
    return must_enter(AsyncLock(options, lambda: _lock(options, shutdown)), options, "async with")


@asynccontextmanager
async def _lock(options: Options, shutdown: asyncio.Event | None) -> AsyncIterator[Leadership]:
    options.is_entered = True
    refuse_nesting(options, asyncio.current_task())
    async with _lead(options, shutdown, logs_wait=True) as leadership:
        leadership._campaign.check_held()
        with _until_lost(leadership):
            yield leadership
    leadership._campaign.check_complete()


async def lead_until_shutdown(
    stream: str,
    work: Work,
    ttl: Seconds = 15,
    *,
    watchdog: Seconds | None = None,
    min_hold: Seconds = 0,
    restart: bool = False,
    shutdown: asyncio.Event,
    url: str | None = None,
) -> None:
    """Awaits `work` each time this process leads, until `shutdown` is set or `work` raises an exception.

    With `restart`, an exception is logged, and this process competes again after a pause.
    Cancelling the task sets `stopping`. The work then has a TTL to finish before it is cancelled too.
    A loss of the lock or a stall cancels the work at once. This process then competes again, also without `restart`.
    Work that returns at once is an error, as in `leasewarden.lead_until_shutdown`.
    """
    try:
        options = Options(stream, ttl, watchdog=watchdog, min_hold=min_hold, shutdown=shutdown, url=url)
        _check_async(work)
        turns = Turns(options, restart, shutdown)
    except (TypeError, ValueError) as error:
        # This often runs in a task that nobody awaits before the program ends.
        _log.error("cannot lead %r: %s", stream, error)
        raise
    await _take_turns(options, work, turns, shutdown)


def lead_in_background(
    stream: str, work: Work, ttl: Seconds = 15, *, watchdog: Seconds | None = None, url: str | None = None
) -> AbstractAsyncContextManager[None]:
    """Runs `lead_until_shutdown` with `restart` in a task, as long as the block runs. Use it in an app's lifespan.

    The end of the block sets `stopping`, and waits for the work. After a TTL, the work is cancelled.
    """
    options = Options(stream, ttl, watchdog=watchdog, url=url)
    _check_async(work)
    return must_enter(_lead_in_background(options, work), options, "async with")


@asynccontextmanager
async def _lead_in_background(options: Options, work: Work) -> AsyncIterator[None]:
    options.is_entered = True
    shutdown = asyncio.Event()
    task = asyncio.create_task(_take_turns(options, work, Turns(options, True, shutdown), shutdown))
    try:
        yield
    finally:
        shutdown.set()
        task.cancel()
        with _anyio_shield():
            await asyncio.wait([task])
        if not task.cancelled():
            task.result()


async def run_job(
    stream: str,
    work: Work,
    *,
    min_hold: Seconds,
    ttl: Seconds = 15,
    watchdog: Seconds | None = None,
    shutdown: asyncio.Event | None = None,
    url: str | None = None,
) -> bool:
    """Like `leasewarden.run_job`. A cancellation or a loss ends the work as in `lead_until_shutdown`."""
    options = Options(stream, ttl, watchdog=watchdog, wait=0, min_hold=min_hold, shutdown=shutdown, url=url, kind="job")
    _check_async(work)
    with Run() as run:
        async with _lead(options, shutdown) as leadership:
            run.begin(leadership._campaign)
            await _supervise(work, leadership, options.ttl)
    return run.has_begun


@asynccontextmanager
async def _lead(
    options: Options, shutdown: asyncio.Event | None, *, logs_wait: bool = False
) -> AsyncIterator[Leadership]:
    options.is_entered = True
    loop, thread = asyncio.get_running_loop(), get_ident()
    decided, stopping, lost = asyncio.Event(), _Latch(), _Latch()

    def copy_events() -> None:
        for source, copy in (campaign.decided, decided), (campaign.stopping, stopping), (campaign.lost, lost):
            if source.is_set():
                copy.set()

    def notify() -> None:
        with suppress(RuntimeError):  # the loop is closed
            is_awake = get_ident() == thread and asyncio.current_task(loop)
            copy_events() if is_awake else loop.call_soon_threadsafe(copy_events)

    def wake_for_signals() -> None:
        if not campaign.lost.is_set():
            loop.call_later(SIGNAL_CHECK, wake_for_signals)

    campaign = Campaign(options, shutdown, notify)
    await _wait_for_earlier_work(options, campaign)
    jobs, is_held = Jobs(loop), False
    notice = loop.call_later(QUIET_WAIT, campaign.log_wait) if logs_wait else None
    try:
        if connection := campaign.start(is_nested=is_nested()):
            await _until_readable(loop, connection)
        campaign.go_on(0)
        wake_for_signals()
        await decided.wait()
        note_hold(campaign)
        try:
            yield Leadership(campaign, stopping, lost)
        finally:
            is_held = campaign.remaining() > 0
    except BaseException as error:
        campaign.end(error)
        raise
    else:
        campaign.end(None)
    finally:
        if notice:
            notice.cancel()
        jobs.close(options, then=lambda: campaign.close(_PATIENCE))
        if is_held and is_left_behind(options):
            _log.warning("keeping the lock of %r until the work's threads end", options.stream)


async def _until_readable(loop: asyncio.AbstractEventLoop, connection: socket.socket) -> None:
    """Waits only briefly. The usual loop on Windows cannot wait for a socket like this."""
    readable, file = asyncio.Event(), connection.fileno()
    with suppress(NotImplementedError):
        loop.add_reader(file, readable.set)
        timer = loop.call_later(BRIEF, readable.set)
        try:
            await readable.wait()
        finally:
            timer.cancel()
            loop.remove_reader(file)


async def _wait_for_earlier_work(options: Options, campaign: Campaign) -> None:
    """Otherwise, each leadership would start another copy of a function that hangs."""
    detail = f"not competing for {options.stream!r} while a thread of its earlier work still runs"
    if is_left_behind(options):
        _log.warning("%s", detail)
    while is_left_behind(options) and not campaign.is_shut_down():
        if not campaign.time_left():
            raise LockError({"status": 409, "code": "held", "detail": detail})
        await asyncio.sleep(0.1)


@contextmanager
def _until_lost(leadership: Leadership) -> Iterator[None]:
    """Cancels the block when the lock is lost. Only a cancellation by somebody else reaches the caller."""
    task = asyncio.current_task()
    assert task
    earlier, ours = task.cancelling(), 0

    async def cancel() -> None:
        nonlocal ours
        await leadership._lost.wait()
        # Work that awaits `stopping` or `lost` wakes first, so that it can stop a scheduler or a task.
        await asyncio.sleep(0)
        while task.cancel():
            ours += 1
            leadership._is_cancelled_by_loss = True
            if ours == _CANCELS_BEFORE_ERROR:
                _log.error("the work of %r has lost its lock, but %s", leadership._campaign.stream, _IGNORES)
            await asyncio.sleep(_CANCEL_AGAIN)

    watcher = asyncio.create_task(cancel())
    try:
        yield
    except asyncio.CancelledError:
        if not ours or task.cancelling() > earlier + ours:
            raise
    finally:
        watcher.cancel()
        for _ in range(ours):
            task.uncancel()


async def _take_turns(options: Options, work: Work, turns: Turns, shutdown: asyncio.Event) -> None:
    while not shutdown.is_set():
        with turns.next():
            async with _lead(options, shutdown) as leadership:
                turns.begin(leadership._campaign)
                try:
                    await _supervise(work, leadership, options.ttl)
                finally:
                    turns.is_cancelled = leadership._is_cancelled
                turns.returned(leadership._campaign)
        if turns.is_cancelled:
            # The work has answered the cancellation with an error of its own, which must not undo it.
            raise asyncio.CancelledError
        for step in turns.rest():
            await asyncio.sleep(step)


def _check_async(work: Work) -> None:
    check_work(work)
    # A lambda or a wrapper may well return a coroutine, so only a call can tell for sure.
    plain = inspect.unwrap(getattr(work, "__func__", work))
    is_plain = inspect.isfunction(plain) and not any(map(inspect.iscoroutinefunction, (work, plain)))
    if is_plain and plain.__name__ != "<lambda>":
        raise TypeError(f"work ({plain.__name__}) is not an async function, so {_IS_PLAIN}")


async def _supervise(work: Work, leadership: Leadership, ttl: float) -> None:
    """Returns or raises only when the work has ended."""
    exits: list[BaseException] = []

    async def run() -> None:
        try:
            if not inspect.isawaitable(result := work(leadership)):
                leadership._campaign.refuse(TypeError(f"work is not an async function, so {_IS_PLAIN}"))
            with _until_lost(leadership):
                await await_result(leadership._campaign, await result, reaches_caller=False)
        except (SystemExit, KeyboardInterrupt) as error:
            # Out of a task, these would stop the event loop before the caller can handle them.
            exits.append(error)
        except GeneratorExit as error:
            exits.append(disguised(error))

    task = asyncio.create_task(run())
    try:
        await asyncio.wait([task])
    except asyncio.CancelledError:
        leadership._is_cancelled = True
        leadership._campaign.shut_down()
        deadline = monotonic() + ttl
        with _anyio_shield():
            while not task.done() and monotonic() < deadline:
                # Frameworks cancel a task more than once, which must not shorten the time to finish.
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([task], timeout=0.1)
        # The end of `asyncio.run` cancels the work directly, and the work may swallow that.
        is_undisturbed = task.done() and not task.cancelling()
        task.cancel()
        await task
        if not exits:
            leadership._campaign.has_returned = is_undisturbed
            raise
    try:
        task.result()
    except asyncio.CancelledError as error:
        # The work has awaited a cancelled task. That is a usual way to stop, and otherwise a failure.
        if leadership.is_valid():
            leadership.fail(type(error).__name__)
            raise disguised(error) from error
    if exits:
        raise exits[0]


def _anyio_shield() -> AbstractContextManager[object]:
    """Without it, a cancel scope of AnyIO cancels again in each turn of the loop, which keeps a processor busy."""
    anyio = sys.modules.get("anyio")
    return anyio.CancelScope(shield=True) if anyio else nullcontext()
