"""Leading in a thread."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import Event

from ._campaign import RETRY_PAUSE, Campaign
from ._reports import Cancelled


class BaseLeadership:
    """Work while `is_valid()` is true. Send `token` with each write. A forked child never leads."""

    def __init__(self, campaign: Campaign) -> None:
        self._campaign = campaign
        self.token: int = campaign.token()
        self.stream: str = campaign.stream

    def is_valid(self) -> bool:
        """Whether to go on: you lead, and nobody has asked you to stop."""
        return self._campaign.is_valid()

    def remaining(self) -> float:
        """For how many seconds you still lead without a renewal, also after a request to stop. 0 after a loss."""
        return self._campaign.remaining()

    def progress(self) -> None:
        """Tells the watchdog that the work is alive. This only notes the time, so you can call it for each event."""
        self._campaign.reports.progress()

    def fail(self, message: str) -> None:
        """Says that the work has failed, and sets `stopping`. Everybody who may read the lock can read `message`."""
        self._campaign.reports.fail(message)
        self._campaign.ask_to_stop()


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
    stream: str,
    ttl: float = 15,
    *,
    watchdog: float | None = None,
    shutdown: Event | None = None,
    url: str | None = None,
) -> Iterator[Leadership]:
    """Waits until this process leads the stream. The end of the `with` block releases the lock.

    An exception in the block is reported as a failure, with its type only.
    With `watchdog`, the leadership is lost if the work has not called `progress` for that long.
    Setting `shutdown` ends the wait with `Cancelled`, or asks the work to stop.
    """
    campaign = Campaign(stream, url, shutdown)
    try:
        campaign.start(ttl, watchdog)
        campaign.decided.wait()
        yield Leadership(campaign)
    except BaseException as error:
        campaign.end(error)
        raise
    else:
        campaign.end(None)
    finally:
        campaign.close()


def lead_until_shutdown(
    stream: str,
    work: Callable[[Leadership], None],
    ttl: float = 15,
    *,
    watchdog: float | None = None,
    shutdown: Event,
    url: str | None = None,
) -> None:
    """Calls `work` each time this process leads, until `shutdown` is set or `work` raises an exception."""
    while not shutdown.is_set():
        must_rest = False
        with suppress(Cancelled), lead(stream, ttl, watchdog=watchdog, shutdown=shutdown, url=url) as leadership:
            work(leadership)
            must_rest = leadership._campaign.must_rest()
        if must_rest:
            # `shutdown.wait` could deadlock with a signal handler.
            time.sleep(RETRY_PAUSE)
