"""Keeps skipped events in a collection, and replays them. Its format is a promise: see docs/checkpoints.md."""

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import pymongo
from bson import decode
from pymongo.database import Database
from pymongo.errors import PyMongoError

from ._callbacks import check_function, wait_for_callback
from ._checkpoint import CHECKPOINTS, own_collection
from ._errors import describe, failure_of
from ._events import RAW, Document, Event, order
from ._failures import Failure
from ._requests import DEADLINE

# An event is stored as bytes, and in parts, because it may be invalid, too deep or too large for a document.
_PART = 8_000_000
# A larger key might be nested too deeply for the letter. The event has it anyway.
_FIELD_MAX = 1000
_PAGE_MAX = 100
# A replay uses a page only for so many seconds, so that a slow handler gets no letters that were deleted meanwhile.
_PAGE_LIFE = 1

_log = logging.getLogger("leasewarden")


class DeadLetters:
    """The collection `_leasewarden_dead_letters` of a database, whose codec options decode events for `replay`."""

    def __init__(self, database: Database[Any]) -> None:
        if not isinstance(database, Database):
            raise TypeError(f"dead letters need a Database of a MongoClient, but got {type(database)}")
        self._codec_options = database.codec_options
        self._letters = own_collection(database, "_leasewarden_dead_letters").with_options(codec_options=RAW)

    def store(self, failure: Failure) -> None:
        """Returns once a majority has the event and its error. Your hook can then return `Skip()`."""
        event = Event(bytes(failure.event.raw))
        starts = range(0, len(event.raw), _PART)
        letter = {
            "stream": failure.stream,
            "time": datetime.now(UTC),
            "error": describe(failure.error),
            "attempts": failure.attempt,
            "complete": failure.complete,
            "parts": len(starts),
        }
        for name in "operationType", "ns", "documentKey":
            value = event.get(name, RAW)
            if isinstance(value, str) or 0 < len(getattr(value, "raw", b"")) <= _FIELD_MAX:
                letter[name] = value
        # The first part comes last, so that a letter is whole once it is listed.
        for part, start in reversed(list(enumerate(starts))):
            document = {**(letter if part == 0 else {}), "event": event.raw[start : start + _PART]}
            with pymongo.timeout(DEADLINE):
                self._letters.replace_one(_id(failure.stream, order(failure.position), part), document, upsert=True)

    def replay(self, stream: str, handler: Callable[[Any], object]) -> int:
        """Calls `handler` for the letters of a stream, oldest first, and returns how many are left.

        A letter is deleted once the handler has returned. It stays if that raises, or if it is not `complete`.
        This takes no lock and uses no transaction, so run it in one process at a time. The stream has gone on, so the
        handler may have seen later changes of the same document.

        To replay invalid text or extreme dates, use a client with `unicode_decode_error_handler="replace"` and
        `datetime_conversion="DATETIME_AUTO"`.
        """
        if not isinstance(stream, str):
            raise TypeError(f"the stream must be a string, but is {stream!r}")
        check_function("the handler", handler)
        position, left = "", 0
        for letter in self._read(stream):
            position = letter["_id"]["position"]
            if not (letter["complete"] and self._replay(letter, stream, position, handler)):
                left += 1
        if not position and not self._has_checkpoint(stream):
            text = "found neither dead letters nor a checkpoint of %s in the database %s. %s"
            _log.warning(text, stream, self._letters.database.name, "If you expected letters, check both names")
        return left

    def _has_checkpoint(self, stream: str) -> bool:
        """Tells a stream without letters from a misspelt one. False also if the user may not read checkpoints."""
        with suppress(PyMongoError), pymongo.timeout(DEADLINE):
            return own_collection(self._letters.database, CHECKPOINTS).find_one({"_id": stream}) is not None
        return False

    def _read(self, stream: str) -> Iterator[Document]:
        after, size = _id(stream, "", 0)["_id"], 1
        end = _id(stream, "~", 0)["_id"]  # positions are hexadecimal
        while True:
            query = {"_id": {"$gt": after, "$lt": end}, "_id.part": 0}
            # A negative limit asks for one batch of at most 16 MB, and leaves no cursor that could time out.
            with pymongo.timeout(DEADLINE):
                page = list(self._letters.find(query, sort=[("_id", 1)], limit=-size))
            if not page:
                return
            read, size = time.monotonic(), min(2 * size, _PAGE_MAX)
            for used, letter in enumerate(page, 1):
                yield letter
                after = letter["_id"]
                if time.monotonic() - read > _PAGE_LIFE:
                    size = used
                    break

    def _replay(self, letter: Document, stream: str, position: str, handler: Callable[[Any], object]) -> bool:
        ids = [_id(stream, position, part) for part in range(letter["parts"])]
        with pymongo.timeout(DEADLINE):
            parts = [letter, *filter(None, map(self._letters.find_one, ids[1:]))]
        try:
            wait_for_callback(handler(decode(b"".join(part["event"] for part in parts), self._codec_options)))
        except BaseException as raised:
            error = failure_of(raised)
            text = "a dead letter of %s has failed again, at the position %.300s: %s"
            _log.warning(text, stream, position, describe(error), exc_info=error)
            with pymongo.timeout(DEADLINE):
                self._letters.update_one(ids[0], {"$set": {"error": describe(error)}})
            return False
        for part in ids:
            with pymongo.timeout(DEADLINE):
                self._letters.delete_one(part)
        return True


def _id(stream: str, position: str, part: int) -> Document:
    return {"_id": {"stream": stream, "position": position, "part": part}}
