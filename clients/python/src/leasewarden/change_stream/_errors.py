"""Why a follower ends, what to do then, and which errors of MongoDB pass by themselves."""

import inspect

from pymongo.errors import ConnectionFailure, OperationFailure, PyMongoError

from ._events import Document, Event

STALE_TOKEN = "the checkpoint has a higher fencing token"
FENCED = "another follower has claimed the checkpoint, or it was deleted"
HISTORY_LOST = "the checkpoint has left the oplog"
FOREIGN = "the checkpoint was copied from another deployment or source"
INVALIDATED = "the followed collection or database was dropped or renamed"
HANDLER = "the handler failed"
HOOK = "the failure hook failed"
REBUILD = "the rebuild failed"
MONGO = "cannot follow the change stream"

_GO_ON = (
    "To build your results again, run `{command} --rebuild`. To go on without the missed events, run "
    "`{command} --from-now`"
)
_ADVICE = {
    STALE_TOKEN: "Another replica leads. If the locks have moved to another store instead, stop all replicas, and run "
    "`{command} --keep-position`",
    FENCED: "Run only one follower for each stream",
    HISTORY_LOST: "Events are lost. " + _GO_ON,
    FOREIGN: _GO_ON + ". If only the checkpoint has moved, run `{command} --keep-position`",
    INVALIDATED: "To go on with the events since then, run `{command} --skip`",
}
_SKIP = "The next leader gets the same event. To skip it, run `{command} --skip`"

_PASSING_LABELS = (
    "ResumableChangeStreamError",
    "RetryableWriteError",
    "TransientTransactionError",
    "UnknownTransactionCommitResult",
)
# CursorNotFound, CursorKilled and Interrupted: somebody has ended the cursor or the request.
_PASSING_CODES = (43, 237, 11601)


class FollowError(Exception):
    """Why a follower has ended. It is already logged, and the leadership has failed.

    `kind` is a short phrase without any of your data. `__cause__` is the error of your code or of pymongo, if any.
    """

    def __init__(self, kind: str, message: str = "") -> None:
        super().__init__(kind, message)
        self.kind = kind

    def __str__(self) -> str:
        return str(self.args[1] or self.kind)


class Fatal(Exception):
    """Becomes a `FollowError`, once the follower has recorded it. `skip_to` is the position behind the obstacle."""

    def __init__(
        self, kind: str, cause: Exception | None = None, event: Event | None = None, skip_to: Document | None = None
    ) -> None:
        self.kind, self.cause, self.event = kind, cause, event
        self.skip_to = event.position if event else skip_to

    def explain(self, stream: str) -> str:
        text = self.kind + (f" at the {self.event}" if self.event else "")
        text += f": {describe(self.cause).rstrip('.')}" if self.cause else ""
        advice = _SKIP if self.event else _ADVICE.get(self.kind)
        return f"{text}. {advice.format(command=f'leasewarden checkpoint {stream}')}" if advice else text


class Stopped(Exception):
    """The leadership is lost, or the work should stop."""


class Changed(Exception):
    """The checkpoint has changed, and is still ours. So the follower starts again from it."""


def code(error: BaseException | None) -> int | None:
    return error.code if isinstance(error, OperationFailure) else None


def is_passing(error: PyMongoError) -> bool:
    is_labelled = any(map(error.has_error_label, _PASSING_LABELS))
    return is_labelled or error.timeout or isinstance(error, ConnectionFailure) or code(error) in _PASSING_CODES


def describe(error: BaseException, limit: int = 1000) -> str:
    """At most `limit` bytes of valid text."""
    # pymongo would append the server's whole reply.
    text = str(error).partition(", full error: ")[0] if isinstance(error, PyMongoError) else str(error)
    return cut(f"{type(error).__name__}: {text}" if text else type(error).__name__, limit)


def cut(text: str, limit: int) -> str:
    return text.encode(errors="replace")[:limit].decode(errors="ignore")


def check_function(name: str, function: object) -> None:
    """Nobody would await a coroutine, so each event would count as handled."""
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise TypeError(f"{name} must be a function that is not async, but is {function!r}")
