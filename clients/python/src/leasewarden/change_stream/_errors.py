"""Why a follower ends, what to do then, and which errors of MongoDB pass by themselves."""

import shlex
from contextlib import suppress
from dataclasses import dataclass, field

from pymongo.errors import (
    ConnectionFailure,
    NetworkTimeout,
    OperationFailure,
    PyMongoError,
    ServerSelectionTimeoutError,
)

from .._endings import must_pass
from ._events import Document, Event

# The kinds of errors, as the Rust library names them in a lock.
FENCED = "the checkpoint belongs to another follower"
HISTORY_LOST = "the checkpoint has left the oplog"
FOREIGN = "the checkpoint was made for another source"
CANNOT_CONTINUE = "a continued stream has no usable position"
INVALIDATED = "the followed collection or database was dropped or renamed"
HANDLER = "the handler failed"
UNREADABLE = "MongoDB cannot send an event"
HOOK = "the failure hook failed"
REBUILD = "the rebuild failed"
MONGO = "cannot follow the change stream"

STALE_TOKEN = (
    "the checkpoint has a higher fencing token, so another replica leads. If the locks have moved to another store "
    "instead, stop all replicas, and set `token` to 0 with `{command} --keep-position`"
)
OTHER_SOURCE = (
    "the checkpoint belongs to {saved}, but this follower follows {followed}. Correct the source, or give this "
    "follower a stream of its own. If you have changed the source on purpose, finish its rollout, and run "
    "`{command} --keep-position`, or with a rebuild hook `{command} --rebuild`"
)
UNDECODABLE = "cannot decode the {event}. Change the codec options, or run `{command} --skip`"
_TEXTS = {
    FENCED: "another follower has claimed the checkpoint. Run only one follower for each stream",
    HISTORY_LOST: "the checkpoint has left the oplog, so events are lost. With a rebuild hook, run "
    "`{command} --rebuild`. Without one, run `{command} --from-now`, and repair your results from the current data",
    FOREIGN: "the checkpoint was made for another source, or copied from another database. If the data was copied too, "
    "run `{command} --from-now` before writes begin, or with a rebuild hook `{command} --rebuild`. If only the "
    "checkpoint has moved, run `{command} --keep-position`",
    CANNOT_CONTINUE: "cannot continue these streams: {streams}. Correct their names, or run their followers until each "
    "has a usable position. In a new environment, name none. To begin without their events instead, run "
    "`{command} --from-now`, or with a rebuild hook `{command} --rebuild`",
    INVALIDATED: INVALIDATED + ". With a rebuild hook, run `{command} --rebuild`. To go on with the events since then "
    "instead, run `{command} --skip`",
    HANDLER: "the handler failed on the {event}, and gets the same event again at the next start. Fix it, or run "
    "`{command} --skip`",
    UNREADABLE: "MongoDB cannot send the {event}. Change the pipeline or the options, or run `{command} --skip`",
    HOOK: "the failure hook failed on the {event}, which comes again at the next start. Fix that, or run "
    "`{command} --skip`",
    REBUILD: "the rebuild failed, and runs again at the next start",
}

# The label of an error with which the server sheds load.
_OVERLOADED = "SystemOverloadedError"
_PASSING_LABELS = (
    _OVERLOADED,
    "ResumableChangeStreamError",
    "RetryableWriteError",
    "TransientTransactionError",
    "UnknownTransactionCommitResult",
)
# Somebody has ended the cursor or the request, or is dropping the database. These do not always have a label.
_PASSING_CODES = (43, 175, 215, 237, 11601)
HISTORY_LOST_CODES = (136, 286)
_NO_SUCH_TRANSACTION = 251
# Errors of the server whose own text does not tell their cause.
_HINTS: dict[int | None, str] = {
    _NO_SUCH_TRANSACTION: "MongoDB has aborted the transaction. It does that after any failed write, also a duplicate "
    "key that the handler accepts, and after a minute. Use an upsert for a document that may exist",
    10334: "the event is larger than 16 MB. End the pipeline with the stage {'$changeStreamSplitLargeEvent': {}}",
}


class FollowError(Exception):
    """Why a follower has ended. It is already logged, and the leadership has failed.

    `kind` is a short phrase without any of your data. `__cause__` is the error of your code or of pymongo, if any.
    """

    def __init__(self, kind: str, message: str = "") -> None:
        super().__init__(kind, message)
        self.kind = kind

    def __str__(self) -> str:
        return str(self.args[1] or self.kind)


@dataclass(eq=False)
class Fatal(Exception):
    """Becomes a `FollowError`, once the follower has recorded it."""

    kind: str
    cause: BaseException | None = None
    event: Event | None = None
    skip_to: Document | None = None
    """The position after the obstacle, for `leasewarden checkpoint --skip`."""
    text: str | None = None
    names: dict[str, str] = field(default_factory=dict)
    """The values of further placeholders in the text."""

    @property
    def is_position_lost(self) -> bool:
        return self.kind in (HISTORY_LOST, FOREIGN) and self.text != OTHER_SOURCE

    def explain(self, stream: str) -> str:
        text = self.text or _TEXTS.get(self.kind, self.kind)
        command = f"leasewarden checkpoint {shlex.quote(stream)}"
        text = text.format(event=self.event, command=command, **self.names)
        return f"{text}: {describe(self.cause)}" if self.cause else text


class Stopped(Exception):
    """The leadership is lost, or the work should stop."""


class Unawaitable(TypeError):
    """The user's function has returned unfinished work that nobody can wait for. The event is not at fault."""


class Changed(Exception):
    """The checkpoint has changed, and is still ours. So the follower starts again from it."""


def code(error: BaseException | None) -> int | None:
    return error.code if isinstance(error, OperationFailure) else None


def is_passing(error: PyMongoError) -> bool:
    is_labelled = any(map(error.has_error_label, _PASSING_LABELS))
    return is_labelled or error.timeout or isinstance(error, ConnectionFailure) or code(error) in _PASSING_CODES


def is_transient(error: BaseException) -> bool:
    """Whether the event is not at fault: MongoDB is overloaded, or `with_transaction` of pymongo would retry.

    Two errors of a transaction do not count, because they can come at each attempt: `NoSuchTransaction` if the handler
    swallows an error, and the handler's own timeout.
    """
    causes = _causes(error)
    can_repeat = any(code(one) == _NO_SUCH_TRANSACTION or isinstance(one, NetworkTimeout) for one in causes)
    return is_overload(error) or (not can_repeat and _has_label(causes, "TransientTransactionError"))


def is_overload(error: BaseException) -> bool:
    causes = _causes(error)
    # The rate limiter also refuses pymongo's health checks. pymongo then finds no server, and only its text says why.
    searches = [str(one) for one in causes if isinstance(one, ServerSelectionTimeoutError)]
    return _has_label(causes, _OVERLOADED) or any("IngressRequestRateLimitExceeded" in text for text in searches)


def _causes(error: BaseException | None) -> list[BaseException]:
    causes: list[BaseException] = []
    while error is not None and error not in causes:
        causes.append(error)
        error = error.__cause__ if error.__suppress_context__ else error.__context__
    return causes


def _has_label(errors: list[BaseException], label: str) -> bool:
    return any(isinstance(one, PyMongoError) and one.has_error_label(label) for one in errors)


def explained(error: OperationFailure) -> OperationFailure:
    """The same error with its likely cause, and without the bytes of the server's reply."""
    text = str((error.details or {}).get("errmsg"))
    return OperationFailure(f"{_HINTS[error.code]} ({text})" if error.code in _HINTS else text, error.code)


def failure_of(error: BaseException) -> BaseException:
    """Returns what the user's code has raised, also a panic of an extension. An exit or a cancellation goes on."""
    if must_pass(error):
        raise error
    return error


def describe(error: BaseException) -> str:
    text = ""
    with suppress(Exception):  # a broken `__str__` must not keep an event from its dead letter
        # pymongo would append the server's whole reply.
        text = str(error).partition(", full error: ")[0] if isinstance(error, PyMongoError) else str(error)
    return shorten(f"{type(error).__name__}: {text}" if text else type(error).__name__)


def shorten(text: str) -> str:
    """At most 1,000 bytes of valid text. An error may quote a whole document."""
    return text.encode(errors="replace")[:1000].decode(errors="ignore")
