"""Decides where a leader begins, and runs the rebuild hook if the checkpoint asks for it."""

import logging
import time

from bson import Timestamp
from pymongo.errors import OperationFailure

from .._leadership import Leadership
from ._callbacks import wait_for_callback
from ._checkpoint import Checkpoint
from ._errors import CANNOT_CONTINUE, FOREIGN, HISTORY_LOST_CODES, OTHER_SOURCE, REBUILD, Fatal, failure_of
from ._events import Document, age, cluster_time, is_position, order
from ._reader import Reader
from ._requests import Requests
from ._settings import Settings
from ._source import Source, name_of

# How many seconds a stream without a checkpoint looks back for a drop. This exceeds the backoff after a failure.
_LOOK_BACK = 600

_log = logging.getLogger("leasewarden")


def log_source(source: Source, stream: str, requests: Requests) -> bool:
    """Returns whether the source is missing."""
    if is_missing := source.is_missing(requests):
        _log.warning("%s follows %s, which does not exist yet. Check the name and the URL", stream, source)
    else:
        _log.info("%s follows %s", stream, source)
    return is_missing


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

    must_rebuild = pending is not None and rebuild
    # A rebuild that is requested but not begun needs nothing of the old source.
    if (planned or not must_rebuild) and (other := _source_in(stored)) and other != source.namespace:
        raise Fatal(FOREIGN, text=OTHER_SOURCE, names={"saved": name_of(other), "followed": str(source)})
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

    def adopted(position: Document) -> Document:
        return Reader(source, requests, position, leadership.progress).adopted()

    if not (saved or planned or must_rebuild) and (oldest := _oldest_predecessor(settings, stream, checkpoint, origin)):
        first: Document = oldest["resumeToken"]
        names = ", ".join(settings.continues)
        if _source_in(oldest) != source.namespace:
            # A misspelt collection overlaps with its database too.
            if _source_in(oldest) and source.is_missing(requests):
                raise Fatal(CANNOT_CONTINUE, names={"streams": f"{names} ({source} does not exist)"})
            first = adopted(first)
        checkpoint.save(first)
        _log.info("%s continues %s from %s", stream, names, _time_of(oldest["resumeToken"]))
        return first

    if rebuild:
        # A later position would miss the deletion of a document that an interrupted rebuild has copied.
        first = planned or source.events(requests, source.start if pending is None else {}).reached
        checkpoint.update({"rebuild": {"resumeToken": first}, "source": source.namespace})
        _log.info("%s is being rebuilt", stream)
        leadership._campaign.reports.set_problem(None)
        leadership._campaign.reports.set_lag(age(first))
        try:
            wait_for_callback(rebuild(leadership), leadership)
        except BaseException as error:
            fatal = Fatal(REBUILD, failure_of(error))
            requests.check()
            raise fatal from error
        leadership.progress()
        # The hook may have returned early, because it was asked to stop.
        requests.check()
        checkpoint.update({**checkpoint.fields(first), **known}, "rebuild", *([] if known else ["origin"]))
        _log.info("%s is rebuilt, and follows the changes since the rebuild began", stream)
        return first

    if pending is not None:
        _log.warning("%s should be rebuilt, but this follower has no rebuild hook", stream)
    if saved:
        _log.info("%s resumes at its checkpoint of %s", stream, _time_of(saved))
        if "source" in stored and stored["source"] is None:  # `--keep-position` has accepted any source
            checkpoint.save(saved := adopted(saved))
    else:
        saved = planned or _new_position(settings, leadership, requests)
        checkpoint.save(saved)
        _log.warning("%s had no checkpoint, so earlier events are not handled", stream)
    return saved


def _new_position(settings: Settings, leadership: Leadership, requests: Requests) -> Document:
    """Where a stream without a checkpoint begins.

    If its database was dropped while this replica competed, the checkpoint has probably gone with it. The stream then
    begins at that drop, and so waits for a person.
    """
    source, seconds = settings.source, min(int(time.monotonic() - leadership._campaign.competing_since), _LOOK_BACK)
    first = source.events(requests, source.start).reached
    if not seconds or source.start or source.namespace["db"] != settings.checkpoint_in.name:
        return first
    # Round up, so that a drop before the start, as in the set-up of a test, never counts.
    now = cluster_time(first)
    try:
        return source.before_drop(requests, Timestamp(now.time + 1 - seconds, 0), now) or first
    except OperationFailure as error:
        if error.code not in HISTORY_LOST_CODES:
            raise
        return first


def _source_in(stored: Document) -> Document | None:
    """None if the checkpoint names no source, so that any follower may have it."""
    source = stored.get("source")
    if not isinstance(source, dict) or not isinstance(source.get("db"), str):
        return None
    return {part: source[part] for part in ("db", "coll") if isinstance(source.get(part), str)}


def _oldest_predecessor(settings: Settings, stream: str, checkpoint: Checkpoint, origin: object) -> Document | None:
    """The checkpoint with the oldest position of the continued streams. None if this stream begins by itself."""
    if not (streams := settings.continues):
        return None
    found = checkpoint.read_others(streams)
    if not found and (settings.rebuild or settings.source.start):
        text = "%s should continue %s, but the database %s has no such checkpoint. %s"
        advice = "If a name is wrong, correct it, and rename this stream"
        _log.warning(text, stream, ", ".join(streams), settings.checkpoint_in.name, advice)
        return None
    reasons = {name: _why_unusable(found.get(name), origin, settings.source) for name in streams}
    if unusable := [f"{name} ({reason})" for name, reason in reasons.items() if reason]:
        raise Fatal(CANNOT_CONTINUE, names={"streams": ", ".join(unusable)})
    return min(found.values(), key=lambda stored: order(stored["resumeToken"]))


def _why_unusable(stored: Document | None, origin: object, source: Source) -> str | None:
    if stored is None:
        return "no checkpoint"
    if "origin" in stored and (stored["origin"] is None or origin not in (None, stored["origin"])):
        return "a copied checkpoint"
    if (other := _source_in(stored)) and not source.overlaps(other):
        return f"follows {name_of(other)}"
    if stored.get("rebuild") is not None:
        return "an unfinished rebuild"
    return None if is_position(stored.get("resumeToken")) else "no position"


def _time_of(position: Document) -> str:
    return cluster_time(position).as_datetime().strftime("%Y-%m-%dT%H:%M:%SZ")
