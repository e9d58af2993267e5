"""The collection or database to follow, and cursors on its changes.

This runs `aggregate` itself. pymongo's `watch` decodes a part of each event, and resumes without telling us, also past
the drop of a collection.
"""

import time
from collections.abc import Iterable
from typing import Any

from bson import Timestamp, encode
from bson.raw_bson import RawBSONDocument
from pymongo.collection import Collection
from pymongo.database import Database
from pymongo.errors import NetworkTimeout, OperationFailure
from pymongo.read_concern import ReadConcern

from ._events import LENIENT, RAW, Document, Event, cluster_time, order
from ._requests import Requests

_OWN_COLLECTIONS = ["_leasewarden_checkpoints", "_leasewarden_dead_letters", "_leasewarden_tokens", "_fw_locks"]
_STUB = {"$project": {"operationType": 1, "ns": 1, "documentKey": 1, "clusterTime": 1}}

# The options of `watch`, and the server's names for them.
_START = {"resume_after": "resumeAfter", "start_after": "startAfter", "start_at_operation_time": "startAtOperationTime"}
_IMAGES = {"full_document": "fullDocument", "full_document_before_change": "fullDocumentBeforeChange"}
_KINDS = {"show_expanded_events": "showExpandedEvents"}
_COMMAND = {"collation": "collation", "comment": "comment"}
_OPTIONS = [*_START, *_IMAGES, *_KINDS, *_COMMAND, "batch_size", "max_await_time_ms"]

# With a longer wait for events, the checkpoint would not be saved, and the watchdog would see no progress.
_LONGEST_WAIT_MS = 5000
# For cursors on events that exist already.
_SHORT_WAIT_MS = 50
# For the search through some minutes of the oplog, which has many replies.
_SEARCH_LIMIT = 120
_API_STRICT_ERROR = 323


class Source:
    def __init__(self, source: Collection[Any] | Database[Any], pipeline: Iterable[Document], options: Document):
        if not isinstance(source, Collection | Database):
            raise TypeError(f"the source must be a Collection or Database of a MongoClient, but is {type(source)}")
        if unknown := sorted(options.keys() - _OPTIONS):
            raise TypeError(f"unknown option {unknown[0]}. The options of the stream are: {', '.join(_OPTIONS)}")
        stages = list(pipeline)
        if not all(hasattr(stage, "keys") for stage in stages):
            raise TypeError('the pipeline must be a list of stages, such as [{"$match": {"operationType": "insert"}}]')

        def given(names: dict[str, str]) -> dict[str, Any]:
            return {names[name]: options[name] for name in names if options.get(name) is not None}

        is_database = isinstance(source, Database)
        self.namespace = {"db": source.name} if is_database else {"db": source.database.name, "coll": source.name}
        """As the field `source` of a checkpoint has it."""
        self.codec_options = source.codec_options
        self.start, self._images, self._kinds, self._command = map(given, (_START, _IMAGES, _KINDS, _COMMAND))
        self._batch_size: int = options.get("batch_size") or 0
        self._wait_ms: int = min(options.get("max_await_time_ms") or 1000, _LONGEST_WAIT_MS)
        # Change streams refuse any other read concern, which the URL may have.
        self._target = source.with_options(codec_options=RAW, read_concern=ReadConcern("majority"))
        self._pipeline: list[Document] = [
            RawBSONDocument(encode(stage, codec_options=self.codec_options), RAW) for stage in stages
        ]
        self._has_stages = bool(stages)
        if is_database:
            # This runs before images are looked up, which our collections do not have. The second branch never matches.
            # It keeps the server from turning the first into a filter on the oplog, which is slow if most events pass.
            self._pipeline.insert(0, {"$match": {"$or": [{"ns.coll": {"$nin": _OWN_COLLECTIONS}}, {"_id": 0}]}})

    def __str__(self) -> str:
        return name_of(self.namespace)

    def overlaps(self, other: Document) -> bool:
        """Whether the source in a checkpoint has events in common with this one."""
        return all(other.get(part, name) == name for part, name in self.namespace.items())

    def is_missing(self, requests: Requests) -> bool:
        """Whether the server says that the source does not exist. It opens a stream for any name, also a wrong one."""
        target = self._target
        database = target.database if isinstance(target, Collection) else target
        name = {"$eq": target.name} if isinstance(target, Collection) else {"$nin": _OWN_COLLECTIONS}
        # With these two options, the command needs no permission of its own.
        command = {"listCollections": 1, "filter": {"name": name}, "nameOnly": True, "authorizedCollections": True}
        try:
            reply = requests.send(
                lambda: database.command(command, read_preference=target.read_preference, codec_options=LENIENT)
            )
        except OperationFailure:
            return False
        return not reply["cursor"]["firstBatch"]

    def events(self, requests: Requests, start: Document, size: int = 0) -> Cursor:
        return self._open(requests, {**start, **self._images}, self._pipeline, size or self._batch_size)

    def end_if_quiet(self, position: Document) -> Document | None:
        """The current position, if the user's stages have left out every event since `position`."""
        if not self._has_stages:
            return None
        start = {"$changeStream": {**self._kinds, **self._images, "startAfter": position}}
        cursor: Any = self._target.aggregate([start, *self._pipeline], batchSize=1, **self._command)
        if cursor._has_next() or not cursor.alive:
            return None
        return max(position, dict(cursor._post_batch_resume_token), key=order)

    def only(self, requests: Requests, positions: list[Document]) -> Cursor:
        """Runs the user's stages for these events alone."""
        chosen = list(map(order, positions))
        stages: list[Document] = [{"$match": {"_id._data": {"$in": chosen}}}]
        for stage in self._pipeline:
            stages.append({**stage, "$match": _confined(stage["$match"], chosen)} if "$match" in stage else stage)
        options = {"startAtOperationTime": cluster_time(positions[0]), **self._images}
        return self._open(requests, options, stages, 1, _SHORT_WAIT_MS)

    def stubs(self, requests: Requests, after: Document, size: int) -> Cursor:
        """Names all events. Without images and the user's stages, the server can send each of them."""
        try:
            # The position may be that of an expanded event, from before the options were changed.
            return self._open(requests, {"startAfter": after, "showExpandedEvents": True}, [_STUB], size)
        except OperationFailure as error:
            if error.code != _API_STRICT_ERROR:
                raise
        return self._open(requests, {"startAfter": after}, [_STUB], size)

    def position_before(self, requests: Requests, other: Document) -> Document:
        """The position before all events at the time of another position."""
        return self.events(requests, {"startAtOperationTime": cluster_time(other)}).reached

    def before_drop(self, requests: Requests, since: Timestamp, now: Timestamp) -> Document | None:
        """The position before the first drop or rename of the source in this time."""
        drops = {"$match": {"operationType": "invalidate"}}
        cursor = self._open(requests, {"startAtOperationTime": since}, [drops], 1, _SHORT_WAIT_MS)
        end = time.monotonic() + _SEARCH_LIMIT
        while not (found := cursor.batch()):
            if cluster_time(cursor.reached) >= now:
                return None
            if time.monotonic() > end:
                raise NetworkTimeout("the server has not searched its oplog")
        return self.position_before(requests, found[0].position)

    def _open(
        self, requests: Requests, options: Document, stages: Iterable[Document], size: int, wait_ms: int = 0
    ) -> Cursor:
        command = {**self._command, "maxAwaitTimeMS": wait_ms or self._wait_ms}
        pipeline = [{"$changeStream": {**self._kinds, **options}}, *stages]
        # An empty first batch tells the position before the first event, and no error of it is about an event.
        cursor = requests.send(lambda: self._target.aggregate(pipeline, batchSize=0, **command))
        cursor._batch_size = size  # the method `batch_size` would turn 1 into 2
        return Cursor(requests, cursor)


def name_of(namespace: Document) -> str:
    """Such as `shop.orders`, or `the database shop`."""
    return f"{namespace['db']}.{namespace['coll']}" if "coll" in namespace else f"the database {namespace['db']}"


def _confined(query: Document, chosen: list[str]) -> Document:
    """The same query, but its expressions run only on the chosen events.

    The server applies an expression on a field such as `documentKey` to the oplog, ahead of all stages. There it would
    fail on other events. A stage in between would stop that too, but then images are looked up first.
    """
    confined = dict(query)
    for name in confined.keys() & {"$and", "$or", "$nor"}:
        confined[name] = [_confined(part, chosen) for part in confined[name]]
    if "$expr" in confined:
        # An earlier stage may have moved `_id` away.
        applies = {"$or": [{"$not": ["$_id._data"]}, {"$in": ["$_id._data", chosen]}]}
        confined["$expr"] = {"$cond": [applies, confined["$expr"], False]}
    return confined


class Cursor:
    """Once it is dropped, pymongo ends it on the server, in the background."""

    def __init__(self, requests: Requests, cursor: Any) -> None:
        self._requests, self._cursor = requests, cursor

    @property
    def is_alive(self) -> bool:
        return bool(self._cursor.alive)

    @property
    def reached(self) -> Document:
        """The position after the last batch."""
        return dict(self._cursor._post_batch_resume_token)

    def batch(self) -> list[Event]:
        """The events of one reply. The server waits for the first one for about a second."""
        first = self._requests.read(self._cursor.try_next)
        documents = [] if first is None else [first]
        while self._cursor._has_next():
            documents.append(self._cursor.next())
        return [Event(bytes(document.raw)) for document in documents]
