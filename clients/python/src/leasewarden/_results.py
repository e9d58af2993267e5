"""Keeps the lock for the futures that a function returns, and refuses a result that would run after the release."""

import inspect
import logging
import sys
from collections import deque
from collections.abc import Iterator, ValuesView
from concurrent import futures
from contextlib import contextmanager
from threading import Thread, Timer
from typing import Any

from ._campaign import Campaign
from ._endings import is_failure
from ._options import warn_once

# A thread cannot wait for futures and an event at once.
_LOSS_CHECK = 0.1

_log = logging.getLogger("leasewarden")


def wait_for_result(campaign: Campaign, result: object, *, reaches_caller: bool) -> None:
    """Blocks until all futures of the result have ended, or the lock is lost. Then raises the first of their errors."""
    try:
        found = thread_futures(_function_of(campaign), result, reaches_caller=reaches_caller)
    except TypeError as mistake:
        campaign.refuse(mistake)
    if any(not future.done() for future in found):
        with _waiting(campaign, found):
            wait_until_lost(campaign, found)
    for future in found:
        if future.done():
            future.result()


async def await_result(campaign: Campaign, result: object, *, reaches_caller: bool) -> None:
    """Like `wait_for_result`. A loss or another cancellation reaches the futures, as if the function awaited them."""
    # Programs with threads need not load asyncio.
    import asyncio

    from ._jobs import track

    try:
        found = _futures_of(_function_of(campaign), result, reaches_caller=reaches_caller)
    except TypeError as mistake:
        campaign.refuse(mistake)
    if pending := [future for future in found if not future.done()]:
        waits = [track(future) if isinstance(future, futures.Future) else future for future in pending]
        with _waiting(campaign, found):
            await asyncio.gather(*waits, return_exceptions=True)
    for future in found:
        future.result()


def wait_until_lost(campaign: Campaign, found: list[Any]) -> None:
    """Blocks until these futures have ended, or the lock is lost."""
    try:
        _wait(campaign, found)
    except KeyboardInterrupt, SystemExit:
        # The threads would go on without the lock. A second signal ends this wait.
        campaign.shut_down()
        _wait(campaign, found)
        raise


def _wait(campaign: Campaign, pending: list[Any]) -> None:
    # `wait` misses a cancelled future until its executor has noticed that.
    while (pending := [future for future in pending if not future.done()]) and campaign.remaining():
        futures.wait(pending, _LOSS_CHECK)


def thread_futures(function: str, result: object, *, reaches_caller: bool = False) -> list[Any]:
    """Like `_futures_of`, for a caller that blocks its thread."""
    found = _futures_of(function, result, reaches_caller=reaches_caller)
    if any(not future.done() and not isinstance(future, futures.Future) for future in found):
        problem = "a future of asyncio, which a plain function cannot wait for. Use `leasewarden.aio`"
        raise TypeError(f"{function} has returned {problem} for a lock, or `asyncio.run_coroutine_threadsafe`")
    return found


def _futures_of(function: str, result: object, *, reaches_caller: bool) -> list[Any]:
    """The futures in a result, of threads or of asyncio. Raises if it has work that the lock cannot cover."""
    is_generator = inspect.isgenerator(result) or inspect.isasyncgen(result)
    if is_generator or isinstance(result, map | filter):
        kind = "generator" if is_generator else "lazy iterator"
        text = f"{function} has returned a {kind}, which the lock cannot cover. Iterate over it before you return"
        # A function that has done its work may hand its caller the data as `(row.id for row in rows)`.
        if not reaches_caller or (is_generator and getattr(result, "__name__", "") != "<genexpr>"):
            raise TypeError(text)
        warn_once(text)
    if isinstance(result, dict):
        result = [*result, *result.values()]
    parts = list(result) if isinstance(result, list | tuple | set | deque | ValuesView) else [result]
    if any(map(_still_runs, parts)):
        problem = "a process or a thread, which would go on without the lock. Wait for it before you return"
        raise TypeError(f"{function} has returned {problem}")
    if coroutines := [part for part in parts if inspect.iscoroutine(part)]:
        for coroutine in coroutines:
            coroutine.close()
        raise TypeError(f"{function} has returned a coroutine, which has not run. Await it first, or use `asyncio.run`")
    asyncio = sys.modules.get("asyncio")
    return [part for part in parts if isinstance(part, futures.Future) or (asyncio and asyncio.isfuture(part))]


def _still_runs(part: object) -> bool:
    if isinstance(part, Thread):
        return part.is_alive()
    pools = sys.modules.get("multiprocessing.pool")
    if pools is not None and isinstance(part, pools.AsyncResult):
        return not (part.ready() and part.successful())
    subprocess = sys.modules.get("subprocess")
    return subprocess is not None and isinstance(part, subprocess.Popen) and part.returncode is None


def _function_of(campaign: Campaign) -> str:
    return f"the function of the lock {campaign.stream!r}"


@contextmanager
def _waiting(campaign: Campaign, found: list[Any]) -> Iterator[None]:
    """Logs a long wait. The first error asks the other futures to stop, or the loops of a service would hide it."""

    def note_error(future: Any) -> None:
        error = None if future.cancelled() else future.exception()
        if error is not None and is_failure(error, is_valid=campaign.is_valid()):
            campaign.fail(type(error).__name__)

    for future in found:
        future.add_done_callback(note_error)
    with logging_long_wait(campaign):
        yield


@contextmanager
def logging_long_wait(campaign: Campaign) -> Iterator[None]:
    text = "keeping the lock %r until the futures end that its function has returned"
    timer = Timer(campaign.ttl, _log.warning, (text, campaign.stream))
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
