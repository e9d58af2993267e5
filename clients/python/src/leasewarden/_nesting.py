"""Knows which locks the calling code is inside. A plain lock inside itself would wait forever, so it is refused.

The thread alone does not tell who holds a lock. FastAPI enters a dependency in a thread of its pool, which then serves
other requests, and gevent runs all greenlets in one thread. Each of those has its own context. The context alone does
not tell either, because a child task inherits it. So both must match.
"""

import sys
from contextlib import suppress
from contextvars import ContextVar
from threading import current_thread
from typing import NamedTuple

from ._campaign import Campaign
from ._options import Options
from ._server import LockError, parse_url


class _Hold(NamedTuple):
    campaign: Campaign
    owners: list[object]


_holds: ContextVar[tuple[_Hold, ...]] = ContextVar("leasewarden.holds", default=())


def refuse_nesting(options: Options, owner: object) -> None:
    """`owner` is the thread or the task that would wait. The code is "held", as at the end of a limited wait."""
    for campaign, owners in _current():
        is_same = campaign.stream == options.stream and campaign.address.normal == parse_url(options.url).normal
        if is_same and owner in owners:
            detail = f"this thread or task already holds the lock {options.stream!r}, which is not reentrant"
            raise LockError({"status": 409, "code": "held", "detail": f"{detail}. Take it only in the outer code"})


def is_nested() -> bool:
    """A stopping server waits for the outer work, so it must still grant the inner lock."""
    return bool(_current())


def note_hold(campaign: Campaign) -> None:
    owners: list[object] = [current_thread()]
    with suppress(KeyError, AttributeError, RuntimeError):  # no event loop runs in this thread
        owners.append(sys.modules["asyncio"].current_task())
    _holds.set((*_current(), _Hold(campaign, owners)))


def _current() -> list[_Hold]:
    """A block may end in another context, so it cannot remove its hold. In a forked child, no time remains either."""
    return [hold for hold in _holds.get() if hold.campaign.remaining()]
