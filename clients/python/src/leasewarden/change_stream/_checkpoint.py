"""The fenced document that holds a stream's position. Its format is a promise: see docs/checkpoints.md."""

import logging
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import pymongo
from bson import Int64
from pymongo import ReadPreference, WriteConcern
from pymongo.client_session import ClientSession
from pymongo.collection import Collection
from pymongo.database import Database
from pymongo.errors import DuplicateKeyError, OperationFailure, PyMongoError, ServerSelectionTimeoutError
from pymongo.read_concern import ReadConcern

from .._leadership import Leadership
from ._errors import FENCED, STALE_TOKEN, Changed, Fatal, shorten
from ._events import LENIENT, Document, Event
from ._requests import DEADLINE, Requests
from ._settings import Settings

CHECKPOINTS = "_leasewarden_checkpoints"
# A claim that waits for this long is taken to be blocked by a transaction.
_CLAIM_LIMITS = (2, 4, 8)
# The longest time by which `pass_filtered_events` delays a hand-over. The next leader would do the same search.
_LAST_SEARCH_LIMIT = 5
_UNAUTHORIZED = 13
_MAJORITY = WriteConcern("majority")

_log = logging.getLogger("leasewarden")


def own_collection(database: Database[Any], name: str) -> Collection[Any]:
    """Whatever the settings of the user's client are."""
    return database.get_collection(name, LENIENT, ReadPreference.PRIMARY, _MAJORITY, ReadConcern("local"))


class Checkpoint:
    def __init__(self, settings: Settings, leadership: Leadership, requests: Requests, last: Document | None) -> None:
        """If the checkpoint was deleted, as by a drop of its database, `claim` gives it the position `last` again."""
        database, self._source = settings.checkpoint_in, settings.source
        self._collection, self._requests = own_collection(database, CHECKPOINTS), requests
        self._stream, self._token = leadership.stream, Int64(leadership.token)
        self.session: ClientSession = database.client.start_session()
        self._fence: Document | None = None
        self.position = last

    def claim(self) -> Document:
        """Shuts out all former leaders, and returns what they have stored."""
        fence = {"_id": self._stream, "token": self._token, "session": self.session.session_id}
        not_newer = {"_id": self._stream, "token": {"$lte": self._token}}
        restored = self.fields(self.position) if self.position else {}
        # The time makes this a write even if the claim is already ours. So it waits for a commit whose reply was lost.
        update = {"$set": fence, "$setOnInsert": restored, "$currentDate": {"time": True}}

        def claim() -> Document:
            try:
                return self._collection.find_one_and_update(not_newer, update, upsert=True) or restored
            except DuplicateKeyError:
                raise Fatal(FENCED, text=STALE_TOKEN) from None

        def abort_transaction() -> None:
            """A leader that is killed or paused leaves it open, and MongoDB would keep its locks for a minute."""
            if stored := self._collection.find_one({**not_newer, "session": {"$exists": True}}):
                self._collection.database.client.admin.command("killSessions", [stored["session"]])

        for limit in _CLAIM_LIMITS:
            try:
                stored = self._requests.send(claim, limit)
                break
            except PyMongoError as error:
                if not error.timeout or isinstance(error, ServerSelectionTimeoutError):
                    raise
                self._requests.send(abort_transaction)
        else:
            stored = self._requests.send(claim)
        self._fence, self.position = fence, stored.get("resumeToken")
        return stored

    def origin(self) -> Any:
        """The UUID of the checkpoints' collection, or None. A logical copy of the database has another one."""
        database = self._collection.database
        try:
            reply = self._requests.send(
                lambda: database.command("listCollections", filter={"name": CHECKPOINTS}, codec_options=LENIENT)
            )
        except OperationFailure as error:
            if error.code != _UNAUTHORIZED:
                raise
            advice = "Grant `listCollections` on that database"
            _log.warning("%s cannot tell whether its checkpoint is a copy. %s", self._stream, advice)
            return None
        return next((found.get("info", {}).get("uuid") for found in reply["cursor"]["firstBatch"]), None)

    def read_others(self, streams: list[str]) -> dict[str, Document]:
        """The checkpoints of those streams that have one."""
        found = self._requests.send(lambda: list(self._collection.find({"_id": {"$in": streams}})))
        return {stored["_id"]: stored for stored in found}

    def fields(self, position: Document) -> Document:
        """The fields that say where this follower is."""
        return {"resumeToken": position, "source": self._source.namespace}

    def save(self, position: Document) -> None:
        self.update(self.fields(position))

    def update(self, values: Document, *unset: str) -> None:
        """A stop does not end this wait, because the next leader should repeat nothing."""
        if self._fence is None:
            return
        update = {"$set": values, "$currentDate": {"time": True}}
        if unset:
            update["$unset"] = dict.fromkeys(unset, True)
        with pymongo.timeout(DEADLINE):
            if not self._collection.update_one(self._fence, update, session=self.session).matched_count:
                # Without a session, the checkpoint was deleted or changed by `leasewarden checkpoint`.
                if self._collection.find_one({"_id": self._stream, "session": {"$exists": True}}):
                    raise Fatal(FENCED)
                # After a stop, no claim would restore it. An open transaction would block this write.
                if self.position and not self.session.in_transaction:
                    restored = {"$setOnInsert": {"token": self._token, **self.fields(self.position)}}
                    self._collection.update_one({"_id": self._stream}, restored, upsert=True)
                raise Changed
        if not self.session.in_transaction:
            self.position = values.get("resumeToken", self.position)

    def pass_filtered_events(self) -> None:
        """At a stop, moves the saved position past the events that the pipeline has left out.

        Other parts have handled those, so a stream that continues all parts would repeat them. If this fails, no event
        is lost.
        """
        with suppress(PyMongoError, Fatal, Changed), pymongo.timeout(_LAST_SEARCH_LIMIT):
            if self.position and (end := self._source.end_if_quiet(self.position)):
                self.save(end)

    def record(self, message: str, event: Event | None, skip_to: Document | None) -> None:
        """For `leasewarden checkpoint`. The error blocks the stream while the position stays what it is now."""
        fields = {"after": self.position, "event": event and str(event), "skipTo": skip_to}
        error = {"time": datetime.now(UTC), "message": shorten(message)}
        self.update({"lastError": error | {name: value for name, value in fields.items() if value}})

    def start_transaction(self, position: Document) -> None:
        """The save is its first write. So a former leader never gets to its handler, and blocks the next claim."""
        self.session.start_transaction(write_concern=_MAJORITY, read_preference=ReadPreference.PRIMARY)
        self.save(position)

    def commit(self, position: Document) -> PyMongoError | None:
        """After a returned error, the transaction has had no effect. After a raised one, only a claim can tell."""
        try:
            with pymongo.timeout(DEADLINE):
                self.session.commit_transaction()
        except PyMongoError as error:
            if error.timeout or error.has_error_label("UnknownTransactionCommitResult"):
                raise
            # The error may be that of pymongo's second try, or of an interrupted `mongos` whose shards commit.
            if not self._is_at(position):
                return error
        self.position = position
        return None

    def _is_at(self, position: Document) -> bool:
        self.update({})  # unlike a read, a write waits for the end of the transaction
        with pymongo.timeout(DEADLINE):
            return self._collection.find_one({"_id": self._stream, "resumeToken": position}) is not None

    def abort(self) -> None:
        """If this fails, the next transaction or claim does it."""
        if self.session.in_transaction:
            with suppress(PyMongoError), pymongo.timeout(_CLAIM_LIMITS[0]):
                self.session.abort_transaction()

    def close(self) -> None:
        self.abort()
        self.session.end_session()
