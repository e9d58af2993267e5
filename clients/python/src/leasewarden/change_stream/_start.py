"""Decides where a leader begins, and runs the rebuild hook if the checkpoint asks for it."""

import logging

from .._leadership import Leadership
from ._checkpoint import Checkpoint
from ._errors import CANNOT_CONTINUE, FOREIGN, REBUILD, Fatal, check_result, failure_of
from ._events import Document, age, cluster_time, is_position, order
from ._requests import Requests
from ._settings import Settings
from ._source import Source

_log = logging.getLogger("leasewarden")


def log_source(source: Source, stream: str, requests: Requests) -> None:
    if source.is_missing(requests):
        _log.warning("%s follows %s, which does not exist yet. Check the name and the URL", stream, source)
    else:
        _log.info("%s follows %s", stream, source)


def start(settings: Settings, leadership: Leadership, requests: Requests, checkpoint: Checkpoint) -> Document:
    """Claims the checkpoint, and returns the position after which to read."""
    source, rebuild = settings.source, settings.rebuild
    stream, stored, origin = leadership.stream, checkpoint.claim(), checkpoint.origin()
    pending: Document | None = stored.get("rebuild")
    saved: Document | None = stored.get("resumeToken")
    planned: Document | None = (pending or {}).get("resumeToken")
    if pending is None and saved is not None:
        rebuild = None
    known = {} if origin is None else {"origin": origin}

    if "origin" not in stored:  # a new checkpoint, or one of commit 4b267a7e
        if known:
            checkpoint.update(known)
    elif stored["origin"] is None:  # the position is foreign until a rebuild has ended
        if not rebuild:
            raise Fatal(FOREIGN)
    elif known and stored["origin"] != origin:
        raise Fatal(FOREIGN)
    if not all(position is None or is_position(position) for position in (planned, None if rebuild else saved)):
        raise Fatal(FOREIGN)

    must_rebuild = pending is not None and rebuild
    if settings.continues and not (saved or planned or must_rebuild):
        names, database = ", ".join(settings.continues), settings.checkpoint_in.name
        if oldest := _oldest_position(checkpoint, settings.continues, origin):
            checkpoint.update({"resumeToken": oldest})
            _log.info("%s continues %s from %s", stream, names, _time_of(oldest))
            return oldest
        text = "%s should continue %s, but the database %s has no such checkpoint. %s"
        _log.warning(text, stream, names, database, "If a name is wrong, correct it, and rename this stream")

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
        _log.info("%s resumes at its checkpoint of %s", stream, _time_of(saved))
    else:
        saved = planned or source.events(requests, source.start).reached
        checkpoint.update({"resumeToken": saved})
        _log.warning("%s had no checkpoint, so earlier events are not handled", stream)
    return saved


def _oldest_position(checkpoint: Checkpoint, streams: list[str], origin: object) -> Document | None:
    """The oldest position of these streams, or None if none of them has a checkpoint."""
    if not (found := checkpoint.read_others(streams)):
        return None
    reasons = {stream: _why_unusable(found.get(stream), origin) for stream in streams}
    if unusable := [f"{stream} ({reason})" for stream, reason in reasons.items() if reason]:
        raise Fatal(CANNOT_CONTINUE, streams=", ".join(unusable))
    positions: list[Document] = [stored["resumeToken"] for stored in found.values()]
    return min(positions, key=order)


def _why_unusable(stored: Document | None, origin: object) -> str | None:
    if stored is None:
        return "no checkpoint"
    if "origin" in stored and (stored["origin"] is None or origin not in (None, stored["origin"])):
        return "a copied checkpoint"
    if stored.get("rebuild") is not None:
        return "an unfinished rebuild"
    return None if is_position(stored.get("resumeToken")) else "no position"


def _time_of(position: Document) -> str:
    return cluster_time(position).as_datetime().strftime("%Y-%m-%dT%H:%M:%SZ")
