"""`Follower`: what to follow, and with which hooks."""

from collections.abc import Callable, Iterable
from typing import Any

from pymongo.client_session import ClientSession
from pymongo.collection import Collection
from pymongo.database import Database

from .._leadership import Leadership
from ._callbacks import check_function
from ._dead_letters import DeadLetters
from ._events import Document
from ._failures import Decision, Failure, Skip, Stop, by_default
from ._run import Run
from ._settings import Settings
from ._source import Source


class Follower:
    """Follows the changes of a collection or a database while this process leads.

    The checkpoint has the name of the leadership's stream, and refuses a follower of another source.

    - `source`: its codec options decode the events. Of a database, Leasewarden's own collections are left out.
    - `pipeline`: stages such as `$match`. They must keep `_id` and `operationType`.
    - `checkpoint_in`: the database of the checkpoint, on any client. Default: that of the source.
    - `continues`: the streams whose work this one takes over, after a rename or a change of parts. Without a position
      of its own, it begins at their oldest, and does not rebuild. It fails unless each has a usable position. Only if
      none has a checkpoint does `rebuild` or a starting point apply instead. Stop their followers first. Events that
      only some of them have handled come again, even with transactions.
    - `on_failure`: decides about an event that has failed. Default: five attempts, and then `Stop()`.
    - `dead_letters`: instead of that stop, stores the event and skips it.
    - `rebuild`: builds your results from the existing documents, if there is no position, or on request. Changes since
      its start follow as events. Unless it returns while the leadership is valid, the next leader runs it again.
    - `rebuild_when_lost`: also rebuilds if the position has left the oplog, or is from another deployment.
    - `watch_options`: those of pymongo's `watch`. A starting point applies only if the checkpoint has no position.
    """

    def __init__(
        self,
        source: Collection[Any] | Database[Any],
        pipeline: Iterable[Document] = (),
        *,
        checkpoint_in: Database[Any] | None = None,
        continues: Iterable[str] = (),
        on_failure: Callable[[Failure], Decision] | None = None,
        dead_letters: DeadLetters | None = None,
        rebuild: Callable[[Leadership], object] | None = None,
        rebuild_when_lost: bool = False,
        **watch_options: Any,
    ) -> None:
        followed = Source(source, pipeline, watch_options)
        if checkpoint_in is None:
            checkpoint_in = source.database if isinstance(source, Collection) else source
        if not isinstance(checkpoint_in, Database):
            raise TypeError(f"checkpoint_in must be a Database of a MongoClient, but is {type(checkpoint_in)}")
        names = list(continues)
        if isinstance(continues, str) or not all(isinstance(name, str) for name in names):
            raise TypeError(f'continues must be a list of streams, such as ["orders"], but is {continues!r}')
        if not isinstance(dead_letters, DeadLetters | None):
            raise TypeError(f"dead_letters must be DeadLetters(database), but is {type(dead_letters)}")
        if on_failure and dead_letters:
            raise ValueError("pass on_failure or dead_letters, not both. Your hook can call DeadLetters.store itself")
        if rebuild_when_lost and not rebuild:
            raise ValueError("rebuild_when_lost needs a function in rebuild")
        for name, hook in ("on_failure", on_failure), ("rebuild", rebuild):
            if hook is not None:
                check_function(name, hook)

        def decide(failure: Failure) -> Decision:
            decision = by_default(failure)
            if dead_letters and decision == Stop():
                dead_letters.store(failure)
                return Skip()
            return decision

        self._settings = Settings(followed, checkpoint_in, names, on_failure or decide, rebuild, rebuild_when_lost)

    def run(self, leadership: Leadership, handler: Callable[[Any], object]) -> None:
        """Calls `handler(event)` for each event, in order and at least once: a crash repeats about the last second.

        Returns when the leadership is no longer valid. After a request to stop, the next leader repeats nothing.
        Passing faults of MongoDB are logged and retried. Other errors fail the leadership, and raise `FollowError`.

        If the handler returns futures, as from `pool.submit`, the event is handled once they have succeeded.
        An exception of the handler goes to `on_failure` first. So does a panic in an extension, and an event that
        cannot be decoded. An exit or a cancellation, such as `KeyboardInterrupt`, only ends the follower.
        An error with the label `SystemOverloadedError` is retried without a limit, also if a hook raises it.
        Python cannot interrupt the handler, so give its calls a timeout. A watchdog limits each call of the handler
        and of `on_failure`, but not the number of attempts or the pauses between them.
        """
        check_function("the handler", handler)
        Run(self._settings, leadership, lambda event, _: handler(event), in_transactions=False).follow()

    def run_in_transactions(self, leadership: Leadership, handler: Callable[[Any, ClientSession], object]) -> None:
        """Like `run`, but calls `handler(event, session)` in a transaction that also saves the checkpoint.

        Writes that use the session take effect exactly once. It belongs to the client of the checkpoint. Do not commit
        or abort yourself, and do not catch the error of a write: MongoDB has then aborted the transaction.

        Transient transaction errors, such as a write conflict, are retried without a limit and without `on_failure`.
        A timeout of your own, such as `pymongo.timeout`, counts as a failure.
        """
        check_function("the handler", handler)
        Run(self._settings, leadership, handler, in_transactions=True).follow()
