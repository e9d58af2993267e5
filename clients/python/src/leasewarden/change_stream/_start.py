"""Decides where a leader begins, and runs the rebuild hook if the checkpoint asks for it."""

import logging
from collections.abc import Callable

from .._leadership import Leadership
from ._checkpoint import Checkpoint
from ._errors import FOREIGN, REBUILD, Fatal, check_result, failure_of
from ._events import Document, age, cluster_time, is_position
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
    saved: Document | None = stored.get("resumeToken")
    planned: Document | None = (pending or {}).get("resumeToken")
    if pending is None and saved is not None:
        rebuild = None
    known = {} if origin is None else {"origin": origin}

    if "origin" not in stored:
        if known:
            checkpoint.update(known)
    elif stored["origin"] is None:  # the position is foreign until a rebuild has ended
        if not rebuild:
            raise Fatal(FOREIGN)
    elif known and stored["origin"] != origin:
        raise Fatal(FOREIGN)
    if not all(position is None or is_position(position) for position in (planned, None if rebuild else saved)):
        raise Fatal(FOREIGN)

    if rebuild:
        # A later position would miss the deletion of a document that an interrupted rebuild has copied.
        first = planned or source.events(requests, source.start if pending is None else {}).reached
        checkpoint.update({"rebuild": {"resumeToken": first}})
        _log.info("%s is being rebuilt", stream)
        leadership._campaign.reports.set_problem(None)
        leadership._campaign.reports.set_lag(age(first))
        try:
            check_result(rebuild(leadership))
        except BaseException as error:
            fatal = Fatal(REBUILD, failure_of(error))
            requests.check()
            raise fatal from error
        leadership.progress()
        # The hook may have returned early, because it was asked to stop.
        requests.check()
        checkpoint.update({"resumeToken": first, **known}, "rebuild", *([] if known else ["origin"]))
        _log.info("%s is rebuilt, and follows the changes since the rebuild began", stream)
        return first

    if pending is not None:
        _log.warning("%s should be rebuilt, but this follower has no rebuild hook", stream)
    if saved:
        time = cluster_time(saved).as_datetime().strftime("%Y-%m-%dT%H:%M:%SZ")
        _log.info("%s resumes at its checkpoint of %s", stream, time)
    else:
        saved = planned or source.events(requests, source.start).reached
        checkpoint.update({"resumeToken": saved})
        _log.warning("%s had no checkpoint, so earlier events are not handled", stream)
    return saved
