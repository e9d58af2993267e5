"""Cancels work that `Task.cancel` cannot reach.

Before Python 3.12, `asyncio.wait_for` drops a cancellation if its result is ready. With a backlog it always is, so a
loop around it drops each one.
"""

import asyncio
import types
from collections.abc import Awaitable, Generator
from typing import Any


@types.coroutine
def insistently(work: Awaitable[object], lost: asyncio.Event) -> Generator[Any, None, object]:
    """Awaits the work. If `wait_for` drops a cancellation after the loss, this cancels what the work awaits next."""

    async def run() -> object:
        return await work

    steps = run()
    try:
        awaited = steps.send(None)
        while True:
            error = None
            try:
                yield awaited
            except BaseException as thrown:
                # The work must not resume in this block, where `sys.exc_info` would keep showing the error.
                error = thrown
            awaited = steps.send(None) if error is None else steps.throw(error)
            if lost.is_set() and _was_dropped(error):
                if awaited is not None:
                    awaited.cancel()
                # The event loop has not run since the work began to wait, so no result can be ready.
                awaited = steps.throw(asyncio.CancelledError())
    except StopIteration as end:
        return end.value


def _was_dropped(error: BaseException | None) -> bool:
    """Other code that catches a cancellation may be cleaning up, and must not be interrupted."""
    if not isinstance(error, asyncio.CancelledError) or error.__traceback__ is None:
        return False
    # A traceback begins with the frame that has caught the error.
    frame = error.__traceback__.tb_frame
    future = frame.f_locals.get("fut") if frame.f_code.co_name == "wait_for" else None
    return asyncio.isfuture(future) and future.done() and not future.cancelled()
