"""Cancels work that `Task.cancel` cannot reach.

Before Python 3.12, `asyncio.wait_for` drops a cancellation if its result is ready. With a backlog it always is, so a
loop around it drops each one.
"""

import asyncio
import types
from collections.abc import Awaitable, Generator
from typing import Any


@types.coroutine
def insistently(work: Awaitable[object], lost: asyncio.Event) -> Generator[Any, None, None]:
    """Awaits the work. From the second cancellation after the loss, it also cancels what the work awaits next."""

    async def run() -> None:
        await work

    steps, cancellations = run(), 0
    try:
        awaited = steps.send(None)
        while True:
            error = None
            try:
                yield awaited
            except BaseException as thrown:
                # The work must not resume in this block, where `sys.exc_info` would keep showing the error.
                error = thrown
            is_cancelled = lost.is_set() and isinstance(error, asyncio.CancelledError)
            cancellations += is_cancelled
            awaited = steps.send(None) if error is None else steps.throw(error)
            if is_cancelled and cancellations > 1:
                if awaited is not None:
                    awaited.cancel()
                # The event loop has not run since the work began to wait, so no result can be ready.
                awaited = steps.throw(asyncio.CancelledError())
    except StopIteration:
        return
