"""The input and the decisions of a failure hook, and the default hook."""

from dataclasses import dataclass, field
from threading import TIMEOUT_MAX

from bson.raw_bson import RawBSONDocument

from ._events import Document

_PAUSES = (0, 0.1, 0.5, 2)


@dataclass(frozen=True)
class Failure:
    """An event could not be read, decoded, handled or committed."""

    error: BaseException
    attempt: int
    """Counts from 1, for each event and leader. Transient errors of MongoDB do not count."""
    key: Document | None
    """The event's `documentKey`, if it has one."""
    position: Document
    """The event's resume token."""
    event: RawBSONDocument = field(repr=False)
    """`event.raw` has the bytes. Its fields show invalid text with U+FFFD, and extreme dates as `DatetimeMS`."""
    complete: bool
    """False if the server cannot send the event. Then `event` only says which one it is."""
    stream: str


@dataclass(frozen=True)
class Retry:
    """Try the event again after this pause. A request to stop ends it, and a watchdog does not."""

    seconds: float = 0

    def __post_init__(self) -> None:
        if not 0 <= self.seconds <= TIMEOUT_MAX:
            raise ValueError(f"the pause must be a number of seconds from 0, but is {self.seconds!r}")


@dataclass(frozen=True)
class Skip:
    """Go on with the next event. This one never comes again."""


@dataclass(frozen=True)
class Stop:
    """End with a `FollowError`. The next leader gets the same event."""


Decision = Retry | Skip | Stop


def by_default(failure: Failure) -> Retry | Stop:
    return Retry(_PAUSES[failure.attempt - 1]) if failure.attempt <= len(_PAUSES) else Stop()


def backoff(failures: int) -> float:
    return min(0.01 * (1 << min(failures - 1, 8)), 2)
