"""Decides where a leader begins, and runs the rebuild hook if the checkpoint asks for it."""

import logging
from collections.abc import Callable

from .._leadership import Leadership
from ._checkpoint import Checkpoint
from ._errors import FOREIGN, REBUILD, Fatal
from ._events import Document
from ._requests import Requests
from ._source import Source

Rebuild = Callable[[Leadership], object]

_log = logging.getLogger("leasewarden")


def start(
    leadership: Leadership, requests: Requests, source: Source, checkpoint: Checkpoint, rebuild: Rebuild | None
) -> Document:
    """Claims the checkpoint, and returns the position after which to read."""
    stream, stored, origin = leadership.stream, checkpoint.claim(), checkpoint.origin()
    pending: Document | None = stored.get("rebuild")
    position: Document | None = stored.get("resumeToken") or (pending or {}).get("resumeToken")
    known = {} if origin is None else {"origin": origin}

    if position and "origin" in stored:
        # Null says that the position is foreign until a rebuild has ended.
        is_rebuilding = rebuild is not None and pending is not None
        if not is_rebuilding if stored["origin"] is None else origin not in (None, stored["origin"]):
            raise Fatal(FOREIGN)
    elif known:
        checkpoint.update(known)

    if rebuild and (pending is not None or not position):
        # The position is stored first, and each leader uses the same one. So no change during the rebuild is missed.
        begin: Document | None = (pending or {}).get("resumeToken")
        if not begin:
            begin = source.events(requests, {} if position else source.start).reached
            checkpoint.update({"rebuild": {"resumeToken": begin}})
        _log.info("%s rebuilds its results", stream)
        try:
            rebuild(leadership)
        except Exception as error:
            requests.check()
            raise Fatal(REBUILD, error) from error
        # The hook may have returned early, because it was asked to stop.
        requests.check()
        checkpoint.update({"resumeToken": begin, **known}, "rebuild", *([] if known else ["origin"]))
        return begin

    if pending is not None:
        _log.warning("%s should be rebuilt, but this follower has no rebuild hook", stream)
    if not position:
        position = source.events(requests, source.start).reached
        checkpoint.update({"resumeToken": position})
        _log.warning("%s had no checkpoint, so earlier events are not handled", stream)
    return position
