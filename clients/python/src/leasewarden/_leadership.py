"""Leading in a thread."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from threading import Event

from ._campaign import RETRY_PAUSE, Campaign, Cancelled


class BaseLeadership:
    """Work while `is_valid()` is true. Send `token` with each write. A forked child never leads."""

    def __init__(self, campaign: Campaign) -> None:
        self._campaign = campaign
        self.token: int = campaign.token()

    def is_valid(self) -> bool:
        """Whether to go on: you lead, and nobody has asked you to stop."""
        return self._campaign.is_valid()

    def remaining(self) -> float:
        """For how many seconds you still lead without a renewal, also after a request to stop. 0 after a loss."""
        return self._campaign.remaining()


class Leadership(BaseLeadership):
    """Work while `is_valid()` is true. Send `token` with each write."""

    @property
    def stopping(self) -> Event:
        """Set when you should finish your work: the server asks for it, `shutdown` is set, or the lock is lost."""
        return self._campaign.stopping

    @property
    def lost(self) -> Event:
        """Set when you no longer lead. Stop at once."""
        return self._campaign.lost


@contextmanager
def lead(
    stream: str, ttl: float = 15, *, shutdown: Event | None = None, url: str | None = None
) -> Iterator[Leadership]:
    """Waits until this process leads the stream. The end of the `with` block releases the lock.

    Setting `shutdown` ends the wait with `Cancelled`, or asks the work to stop.
    """
    with closing(Campaign(shutdown)) as campaign:
        campaign.start(stream, ttl, url)
        campaign.decided.wait()
        yield Leadership(campaign)


def lead_until_shutdown(
    stream: str, work: Callable[[Leadership], None], ttl: float = 15, *, shutdown: Event, url: str | None = None
) -> None:
    """Calls `work` each time this process leads, until `shutdown` is set or `work` raises an exception."""
    while not shutdown.is_set():
        is_early = False
        with suppress(Cancelled), lead(stream, ttl, shutdown=shutdown, url=url) as leadership:
            work(leadership)
            is_early = leadership.is_valid()
        if is_early:
            # Work that returns at once must not flood the store. `shutdown.wait` could deadlock with a signal handler.
            time.sleep(RETRY_PAUSE)
