"""Reads whole events after a position, also where the server will not resume, or cannot send an event."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from pymongo.errors import NetworkTimeout, OperationFailure

from ._errors import FOREIGN, HISTORY_LOST, HISTORY_LOST_CODES, INVALIDATED, Fatal, code, explained, is_passing
from ._events import Document, Event, cluster_time, order, unsplit
from ._requests import DEADLINE, Requests
from ._source import Cursor, Source

_CANNOT_RESUME = 280
# How many events are read one by one after a batch has failed, and how many are searched at once for the cause.
_STEPS = 1000
# The position moves even on a quiet stream, because an idle primary writes to its oplog about every 10 seconds.
_LONGEST_STANDSTILL = 15


class _BadEvent(Exception):
    """The server has failed on one of the next events."""

    def __init__(self, error: OperationFailure) -> None:
        self.error = explained(error)


class _HalfEvent(Exception):
    """The position is inside a split event, as it can be in checkpoints of commit 4b267a7e."""


class _Standstill(Exception):
    """A cursor stays on its server, also if that no longer replicates. A new one follows the read preference."""


class Reader:
    def __init__(self, source: Source, requests: Requests, position: Document, progress: Callable[[], None]) -> None:
        self._source, self._requests = source, requests
        # Each step of a search is progress, because the next leader would have to begin it again.
        self._progress = progress
        self.position = position
        """All events up to here were yielded."""
        self._quiet_at: Document | None = None
        self._quiet_since, self._quiet_limit = 0.0, _LONGEST_STANDSTILL

    def __iter__(self) -> Iterator[Event | None]:
        """Yields None whenever there is nothing to handle."""
        with _naming_lost_history():
            yield from self._recovering()

    def adopted(self) -> Document:
        """Makes the position of another source fit this one.

        The server refuses the position of an event that this source does not have. Then this returns the one before
        all events of that time.
        """
        with _naming_lost_history():
            try:
                stubs, reached = self._stubs(1)
            except Fatal:
                return self._source.position_before(self._requests, self.position)
        # Without an event, the server has not checked the position, but it has found a later one.
        return self.position if stubs else reached

    def read_again(self, stub: Event) -> Event | None:
        """Asks the server once more for an event that it could not send. None if the pipeline drops it now."""
        try:
            return self._first_of([stub])
        except _BadEvent as bad:
            return Event(stub.raw, bad.error)

    def _recovering(self) -> Iterator[Event | None]:
        is_stepping = False
        while True:
            try:
                for count, event in enumerate(self._resuming(1 if is_stepping else 0)):
                    yield event
                    if is_stepping and count >= _STEPS:
                        break
                is_stepping = False
            except _Standstill:
                pass
            except _BadEvent:
                self._progress()
                # The error has cost the whole batch. One by one, the events before the bad one arrive.
                if is_stepping:
                    yield self._search()
                is_stepping = not is_stepping

    def _resuming(self, size: int) -> Iterator[Event | None]:
        try:
            yield from self._follow(self._source.events(self._requests, {"startAfter": self.position}, size))
        except _HalfEvent:
            pass
        except OperationFailure as error:
            if error.code != _CANNOT_RESUME:
                raise
            # The event at the position no longer passes the pipeline, unless this oplog never had it.
            self._stubs(1)
        start = {"startAtOperationTime": cluster_time(self.position)}
        yield from self._follow(self._source.events(self._requests, start, size))

    def _follow(self, cursor: Cursor) -> Iterator[Event | None]:
        for event in _whole_events(cursor):
            if event and event.is_invalidate:
                raise Fatal(INVALIDATED, skip_to=event.position)
            position = event.position if event else cursor.reached
            # Never compare times: the events of a transaction share one.
            if order(position) > order(self.position):
                self.position = position
            elif event:
                continue
            yield event
            if not event:
                self._leave_a_stale_server()
        # If the pipeline hides the event `invalidate`, the cursor just ends.
        raise Fatal(INVALIDATED, skip_to=cursor.reached)

    def _leave_a_stale_server(self) -> None:
        now = time.monotonic()
        if self._quiet_at != self.position:
            self._quiet_at, self._quiet_since, self._quiet_limit = self.position, now, _LONGEST_STANDSTILL
        elif now - self._quiet_since >= self._quiet_limit:
            # `mongos` looks the same while a shard searches its oplog. That search must be able to end.
            self._quiet_since, self._quiet_limit = now, 2 * self._quiet_limit
            raise _Standstill

    def _stubs(self, size: int) -> tuple[list[Event], Document]:
        """The next events, whether or not they pass the pipeline, and the position after them."""
        try:
            cursor = self._source.stubs(self._requests, unsplit(self.position), size)
            # `mongos` holds events back until it has heard from every shard.
            end = time.monotonic() + DEADLINE
            while not (stubs := cursor.batch()) and cursor.is_alive and order(cursor.reached) <= order(self.position):
                if time.monotonic() > end:
                    raise NetworkTimeout("the server has not reached the position of the checkpoint")
            return stubs, cursor.reached
        except OperationFailure as error:
            if error.code == _CANNOT_RESUME:
                raise Fatal(FOREIGN) from error
            raise

    def _search(self) -> Event | None:
        """Returns the next event, or its stub with the server's error. Or moves past some that the pipeline drops."""
        stubs, reached = self._stubs(_STEPS)
        suspects, count = [stub for stub in stubs if not stub.is_invalidate], 1
        while suspects:
            self._progress()
            some = suspects[:count]
            try:
                event = self._first_of(some)
            except _BadEvent as bad:
                if len(some) > 1:
                    count = len(some) // 2
                    continue
                event = Event(some[0].raw, bad.error)
            self.position = (event or some[-1]).position
            if event:
                return event
            suspects, count = suspects[count:], 2 * count
        if stubs and stubs[-1].is_invalidate:
            raise Fatal(INVALIDATED, skip_to=stubs[-1].position)
        self.position = reached
        return None

    def _first_of(self, stubs: list[Event]) -> Event | None:
        cursor = self._source.only(self._requests, [stub.position for stub in stubs])
        for event in _whole_events(cursor):
            if event or order(cursor.reached) >= order(stubs[-1].position):
                return event
        return None


@contextmanager
def _naming_lost_history() -> Iterator[None]:
    try:
        yield
    except OperationFailure as error:
        if error.code in HISTORY_LOST_CODES:
            raise Fatal(HISTORY_LOST) from error
        raise


def _whole_events(cursor: Cursor) -> Iterator[Event | None]:
    """Yields None after an empty batch, but never inside a split event."""
    fragments: list[Event] = []
    while cursor.is_alive:
        try:
            batch = cursor.batch()
        except OperationFailure as error:
            if is_passing(error) or code(error) in (_CANNOT_RESUME, *HISTORY_LOST_CODES):
                raise
            raise _BadEvent(error) from error
        if not batch and not fragments and cursor.is_alive:
            yield None
        for event in batch:
            split = event.split
            if not isinstance(split, dict) or split.keys() != {"fragment", "of"}:
                yield event
                continue
            fragments.append(event)
            if split["fragment"] != len(fragments):
                raise _HalfEvent
            if split["fragment"] == split["of"]:
                yield Event.merged(fragments)
                fragments = []
