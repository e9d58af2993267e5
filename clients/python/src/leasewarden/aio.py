"""Leading with asyncio. To acquire, renew or release a lock yourself, use `asyncio.to_thread`."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress

from ._campaign import RETRY_PAUSE, Campaign, Cancelled
from ._leadership import BaseLeadership

__all__ = ["Leadership", "lead", "lead_until_shutdown"]


class Leadership(BaseLeadership):
    """Like `leasewarden.Leadership`, but `stopping` and `lost` are events of asyncio."""

    def __init__(self, campaign: Campaign, stopping: asyncio.Event, lost: asyncio.Event) -> None:
        super().__init__(campaign)
        self.stopping = stopping
        self.lost = lost


@asynccontextmanager
async def lead(
    stream: str, ttl: float = 15, *, shutdown: asyncio.Event | None = None, url: str | None = None
) -> AsyncIterator[Leadership]:
    """Waits until this process leads the stream. The end of the `async with` block releases the lock.

    Setting `shutdown` ends the wait with `Cancelled`, or asks the work to stop. You can also cancel the task.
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

    campaign = Campaign(shutdown, notify)
    with closing(campaign):
        campaign.start(stream, ttl, url)
        await decided.wait()
        yield Leadership(campaign, stopping, lost)


async def lead_until_shutdown(
    stream: str,
    work: Callable[[Leadership], Awaitable[None]],
    ttl: float = 15,
    *,
    shutdown: asyncio.Event,
    url: str | None = None,
) -> None:
    """Awaits `work` each time this process leads, until `shutdown` is set or `work` raises an exception."""
    while not shutdown.is_set():
        with suppress(Cancelled):
            async with lead(stream, ttl, shutdown=shutdown, url=url) as leadership:
                await work(leadership)
                is_early = leadership.is_valid()
            if is_early:
                # Work that returns at once must not flood the store.
                await asyncio.sleep(RETRY_PAUSE)
