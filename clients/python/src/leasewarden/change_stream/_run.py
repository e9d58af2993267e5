"""Passes events to the handler for one leadership. It retries transient faults, and asks the hook about others."""

import logging
import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any

from bson import decode
from bson.raw_bson import RawBSONDocument
from pymongo.client_session import ClientSession
from pymongo.errors import OperationFailure, PyMongoError, ServerSelectionTimeoutError

from .._leadership import Leadership
from . import _errors as errors
from ._callbacks import wait_for_callback
from ._checkpoint import Checkpoint
from ._errors import Changed, Fatal, FollowError, Stopped, describe, explained, failure_of, is_passing
from ._events import RAW, Document, Event, age
from ._failures import Decision, Failure, Retry, Skip, Stop, backoff
from ._reader import Reader
from ._requests import Requests
from ._settings import Settings
from ._start import log_source, start

# A save after each event would limit the rate to that of majority writes. A crash repeats the events of this long.
_SAVE_INTERVAL = 1
# Keeps the position of a quiet stream inside the oplog.
_IDLE_SAVE_INTERVAL = 10
# The same, while the source does not exist.
_MISSING_SAVE_INTERVAL = 3600
# A hook that skips every event keeps the stream moving, although no work gets done.
_SKIPS_AS_PROBLEM = 10
# How often a pause shows progress. A watchdog must allow more anyway, because a quiet stream shows it once a second.
_PROGRESS_INTERVAL = 0.1

_log = logging.getLogger("leasewarden")


class Run:
    _checkpoint: Checkpoint

    def __init__(
        self,
        settings: Settings,
        leadership: Leadership,
        handler: Callable[[Any, ClientSession], object],
        *,
        in_transactions: bool,
    ) -> None:
        if not isinstance(leadership, Leadership):
            raise TypeError(f"a follower needs the Leadership of leasewarden.lead, but got {type(leadership)}")
        self._settings, self._leadership, self._stream = settings, leadership, leadership.stream
        self._handler, self._in_transactions = handler, in_transactions
        self._requests, self._reports = Requests(leadership), leadership._campaign.reports
        # All events up to here are handled, but the checkpoint does not say so yet.
        self._unsaved: Document | None = None
        self._saved_at = time.monotonic()
        # The faults since the stream last got on.
        self._faults, self._first_fault_at, self._has_requested_rebuild = 0, 0.0, False
        # Skipped events since the handler last succeeded.
        self._skips = 0
        # The attempts at an event count on after a new start, or they would have no bound.
        self._failed: Document | None = None
        self._attempts = 0
        # None until the server was asked.
        self._is_source_missing: bool | None = None

    def follow(self) -> None:
        last_saved = None
        with suppress(Stopped):
            while True:
                self._checkpoint = Checkpoint(self._settings, self._leadership, self._requests, last_saved)
                with closing(self._checkpoint):
                    try:
                        self._follow_or_recover()
                    except Changed:
                        text = "the checkpoint of %s was changed by hand, or deleted and is restored. %s"
                        _log.warning(text, self._stream, "The stream goes on from it")
                last_saved = self._checkpoint.position

    def _follow_or_recover(self) -> None:
        try:
            try:
                self._follow()
            except Fatal as fatal:
                self._request_rebuild(fatal)
        except PyMongoError as error:
            self._wait_to_retry(error)
        except Fatal as fatal:
            if fatal.kind == errors.REBUILD and fatal.cause and errors.is_overload(fatal.cause):
                return self._back_off(fatal.cause)
            self._fail(fatal)

    def _request_rebuild(self, why: Fatal) -> None:
        # If a new position is lost before its first use, another rebuild would not help.
        if not why.is_position_lost or not self._settings.rebuild_when_lost or self._has_requested_rebuild:
            raise why
        _log.warning("%s has lost its position, and will be rebuilt", self._stream)
        self._checkpoint.update({"rebuild": {}, **({"origin": None} if why.kind == errors.FOREIGN else {})})
        self._has_requested_rebuild = True

    def _follow(self) -> None:
        if self._is_source_missing is None:
            self._is_source_missing = log_source(self._settings.source, self._stream, self._requests)
        position = start(self._settings, self._leadership, self._requests, self._checkpoint)
        reader = Reader(self._settings.source, self._requests, position, self._reports.progress)
        self._saved_at, has_stopped = time.monotonic(), False
        try:
            for event in reader:
                self._requests.check()
                if event:
                    self._is_source_missing = False
                    self._deliver(event, reader)
                else:
                    self._reports.set_lag(0)
                    if time.monotonic() - self._saved_at >= _IDLE_SAVE_INTERVAL and not self._may_be_misspelt():
                        self._unsaved = reader.position
                self._reports.progress()
                self._reports.set_problem("skipping-events" if self._skips >= _SKIPS_AS_PROBLEM else None)
                self._faults, self._has_requested_rebuild = 0, False
                self._requests.got_on()
                if time.monotonic() - self._saved_at >= _SAVE_INTERVAL:
                    self._save()
        except Stopped:
            has_stopped = True
            raise
        finally:
            self._checkpoint.abort()
            try:
                if self._leadership.remaining():
                    self._save()
                    if has_stopped and not self._is_source_missing:
                        self._checkpoint.pass_filtered_events()
            except (PyMongoError, Fatal, Changed) as error:
                _log.warning(
                    "%s could not save its checkpoint, and may repeat events (%s)", self._stream, type(error).__name__
                )
            self._unsaved = None

    def _may_be_misspelt(self) -> bool:
        """Whether a quiet stream should keep its position, so that a corrected name gets the events since then."""
        self._is_source_missing = bool(self._is_source_missing) and self._settings.source.is_missing(self._requests)
        saved = self._checkpoint.position
        return self._is_source_missing and saved is not None and age(saved) < _MISSING_SAVE_INTERVAL

    def _deliver(self, event: Event, reader: Reader) -> None:
        self._reports.set_lag(age(event.position))
        retries = 0
        while failed := self._attempt(event):
            self._reports.set_problem("failing-events")
            # The next leader would count from 1. So the watchdog limits each call of the user's code, not their sum.
            self._reports.progress()
            kind, error = failed
            if errors.is_transient(error):
                retries += 1
                decision: Decision = Retry(backoff(retries))
            else:
                self._attempts = self._attempts + 1 if self._failed == event.position else 1
                self._failed = event.position
                # The handler may have failed because of a stop. That must not cost the event.
                decision = self._decide(event, error) if self._leadership.is_valid() else Retry()
                self._reports.progress()
            if isinstance(decision, Stop):
                text = errors.UNDECODABLE if kind == errors.MONGO else None
                raise Fatal(kind, error, event, event.position, text)
            if isinstance(decision, Skip):
                _log.error("%s failed on the %s, and skips it: %s", self._stream, event, describe(error))
                # Before the save, because that may move the checkpoint even if its reply is lost.
                self._reports.count_skip()
                self._save()
                self._checkpoint.record(describe(error), event, None)
                self._unsaved, self._skips = event.position, self._skips + 1
                return self._save()
            _log.warning("%s failed on the %s, and tries again: %s", self._stream, event, describe(error))
            self._pause(decision.seconds, event, error)
            if event.error:
                if not (again := reader.read_again(event)):
                    return
                event = again
        self._skips = 0

    def _pause(self, seconds: float, event: Event, error: BaseException) -> None:
        self._requests.check()
        # Each of these writes also notices if the command line has skipped the event.
        while (self._failed == event.position and self._attempts > 1) or seconds >= _SAVE_INTERVAL:
            self._save()
            self._checkpoint.record(describe(error), event, event.position)
            if seconds <= _IDLE_SAVE_INTERVAL:
                break
            self._wait(_IDLE_SAVE_INTERVAL)
            seconds -= _IDLE_SAVE_INTERVAL
        self._wait(seconds)

    def _wait(self, seconds: float) -> None:
        """Nothing hangs between two attempts, so the watchdog must not end the leadership."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            self._requests.pause(min(left, _PROGRESS_INTERVAL))
            self._reports.progress()
        self._requests.check()

    def _attempt(self, event: Event) -> tuple[str, BaseException] | None:
        """Returns what has failed, and why. Raises the faults that are not about the event."""
        if event.error:
            return errors.UNREADABLE, event.error
        try:
            decoded = decode(event.raw, self._settings.source.codec_options)
        except BaseException as error:
            return errors.MONGO, failure_of(error)
        if self._in_transactions:
            # After a commit with an unknown result, a late save would move the position back.
            self._save()
            self._checkpoint.start_transaction(event.position)
        try:
            wait_for_callback(self._handler(decoded, self._checkpoint.session), self._leadership)
        except Stopped:
            raise
        except errors.Unawaitable as mistake:
            # A retry would start the work again, and a hook might skip every event.
            raise Fatal(errors.HANDLER, mistake, text="the follower cannot wait for its handler") from mistake
        except BaseException as error:
            self._checkpoint.abort()
            return errors.HANDLER, failure_of(error)
        if not self._in_transactions:
            self._unsaved = event.position
            return None
        if refusal := self._checkpoint.commit(event.position):
            # `explained` drops the labels.
            if isinstance(refusal, OperationFailure) and not errors.is_transient(refusal):
                refusal = explained(refusal)
            return errors.HANDLER, refusal
        self._saved_at = time.monotonic()
        return None

    def _decide(self, event: Event, error: BaseException) -> Decision:
        key, raw = event.get("documentKey"), RawBSONDocument(event.raw, RAW)
        failure = Failure(error, self._attempts, key, dict(event.position), raw, event.error is None, self._stream)
        try:
            decision = self._settings.on_failure(failure)
            if not isinstance(decision, Retry | Skip | Stop):
                raise TypeError(f"on_failure must return Retry(seconds), Skip() or Stop(), but returned {decision!r}")
        except BaseException as own:
            if errors.is_overload(own):
                return Retry(backoff(self._attempts))
            raise Fatal(errors.HOOK, failure_of(own), event, event.position) from own
        return decision

    def _save(self) -> None:
        position, self._unsaved = self._unsaved, None
        if position:
            self._checkpoint.save(position)
            self._saved_at = time.monotonic()

    def _wait_to_retry(self, error: PyMongoError) -> None:
        if not is_passing(error):
            self._fail(Fatal(errors.MONGO, error))
        # A leader that finds no server makes way for a replica that may reach one.
        patience = self._settings.checkpoint_in.client.options.server_selection_timeout
        has_lasted = self._faults and time.monotonic() - self._first_fault_at >= patience
        if isinstance(error, ServerSelectionTimeoutError) and has_lasted and not errors.is_overload(error):
            self._fail(Fatal(errors.MONGO, error), can_record=False)
        self._back_off(error)

    def _back_off(self, error: BaseException) -> None:
        if not self._faults:
            self._first_fault_at = time.monotonic()
        self._requests.check()
        _log.warning("%s starts again from its checkpoint: %s", self._stream, describe(error))
        self._reports.set_problem("cannot-follow")
        self._faults += 1
        self._requests.pause(backoff(self._faults))

    def _fail(self, fatal: Fatal, *, can_record: bool = True) -> None:
        message = fatal.explain(self._stream)
        if can_record:
            # `leasewarden checkpoint` shows the event and the advice by itself.
            text = describe(fatal.cause) if fatal.cause and fatal.event and fatal.kind != errors.HOOK else message
            with suppress(PyMongoError, Fatal):
                self._checkpoint.record(text, fatal.event, fatal.skip_to)
        is_users = fatal.kind in (errors.HANDLER, errors.HOOK, errors.REBUILD)
        _log.error("%s stops: %s", self._stream, message, exc_info=fatal.cause if is_users else None)
        self._leadership.fail(fatal.kind)
        raise FollowError(fatal.kind, message) from fatal.cause or fatal.__cause__
