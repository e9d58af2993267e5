"""Leading with asyncio. To acquire, renew or release a lock yourself, use `asyncio.to_thread`."""

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext, suppress

from ._campaign import RETRY_PAUSE, Campaign
from ._jobs import Jobs
from ._leadership import BaseLeadership
from ._reports import Cancelled

__all__ = ["Leadership", "lead", "lead_until_shutdown"]

# How long the outcome may block the event loop. An `await` could be cancelled, and would hide the work's error then.
_PATIENCE = 0.25


class Leadership(BaseLeadership):
    """Like `leasewarden.Leadership`, but `stopping` and `lost` are events of asyncio."""

    def __init__(self, campaign: Campaign, stopping: asyncio.Event, lost: asyncio.Event) -> None:
        super().__init__(campaign)
        self.stopping = stopping
        self.lost = lost


@asynccontextmanager
async def lead(
    stream: str,
    ttl: float = 15,
    *,
    watchdog: float | None = None,
    shutdown: asyncio.Event | None = None,
    url: str | None = None,
) -> AsyncIterator[Leadership]:
    """Waits until this process leads the stream. The end of the `async with` block releases the lock.

    Failures and `watchdog` are as in `leasewarden.lead`.
    Setting `shutdown` ends the wait with `Cancelled`, or asks the work to stop. You can also cancel the task.
    If a function that the block gave to `asyncio.to_thread` or `run_in_executor` still runs, the release waits for it.
    """
    loop = asyncio.get_running_loop()
    decided, stopping, lost = asyncio.Event(), asyncio.Event(), asyncio.Event()

    def copy_events() -> None:
        for source, copy in (campaign.decided, decided), (campaign.stopping, stopping), (campaign.lost, lost):
            if source.is_set():
                copy.set()

    def notify() -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(copy_events)

    campaign = Campaign(stream, url, shutdown, notify)
    jobs = Jobs(loop)
    try:
        campaign.start(ttl, watchdog)
        await decided.wait()
        yield Leadership(campaign, stopping, lost)
    except BaseException as error:
        campaign.end(error)
        raise
    else:
        campaign.end(None)
    finally:
        jobs.close(stream, then=lambda: campaign.close(_PATIENCE))


async def lead_until_shutdown(
    stream: str,
    work: Callable[[Leadership], Awaitable[None]],
    ttl: float = 15,
    *,
    watchdog: float | None = None,
    shutdown: asyncio.Event,
    url: str | None = None,
) -> None:
    """Awaits `work` each time this process leads, until `shutdown` is set or `work` raises an exception.

    Cancelling the task sets `stopping`. The work is cancelled only after a TTL, or when the lock is lost.
    Work that has stalled is cancelled too, and this process competes again.
    """
    while not shutdown.is_set():
        with suppress(Cancelled):
            async with lead(stream, ttl, watchdog=watchdog, shutdown=shutdown, url=url) as leadership:
                await _supervise(work, leadership, ttl)
                must_rest = leadership._campaign.must_rest()
            if must_rest:
                await asyncio.sleep(RETRY_PAUSE)


async def _supervise(work: Callable[[Leadership], Awaitable[None]], leadership: Leadership, ttl: float) -> None:
    """Returns or raises only when the work has ended."""
    exits: list[BaseException] = []

    async def run() -> None:
        try:
            await work(leadership)
        except (SystemExit, KeyboardInterrupt) as error:
            # Out of a task, these would stop the event loop before the caller can handle them.
            exits.append(error)

    async def cancel_after_stall() -> None:
        await leadership.lost.wait()
        if leadership._campaign.has_stalled:
            task.cancel()

    task = asyncio.create_task(run())
    watcher = asyncio.create_task(cancel_after_stall())
    task.add_done_callback(lambda _: watcher.cancel())
    try:
        await asyncio.wait([task])
    except asyncio.CancelledError:
        leadership._campaign.ask_to_stop()
        deadline = time.monotonic() + ttl
        with _anyio_shield():
            while not task.done() and leadership.remaining() and time.monotonic() < deadline:
                # Frameworks cancel a task more than once, which must not shorten the time to finish.
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([task], timeout=0.1)
        task.cancel()
        await task
        if not exits:
            raise
    if not (task.cancelled() and leadership._campaign.has_stalled):
        await task
    if exits:
        raise exits[0]


def _anyio_shield() -> AbstractContextManager[object]:
    """Without it, a cancel scope of AnyIO cancels again in each turn of the loop, which keeps a processor busy."""
    anyio = sys.modules.get("anyio")
    return anyio.CancelScope(shield=True) if anyio else nullcontext()
