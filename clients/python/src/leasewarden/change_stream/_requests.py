"""Deadlines for the follower's own requests. `pymongo.timeout` never surrounds the user's code."""

from collections.abc import Callable
from concurrent.futures import Future, wait
from threading import Thread

import pymongo
from pymongo.errors import PyMongoError, ServerSelectionTimeoutError

from .._leadership import Leadership
from ._errors import Stopped

DEADLINE = 15.0
_DEADLINE_MAX = 3600.0
_STOP_CHECK = 0.1


class Requests:
    """Sends the requests whose reply does not matter after a stop."""

    def __init__(self, leadership: Leadership) -> None:
        self._leadership = leadership
        self._read_deadline = DEADLINE

    def send[T](self, request: Callable[[], T], deadline: float = DEADLINE) -> T:
        """Nothing interrupts pymongo's wait for a reply. So a thread waits, and a stop leaves it to its deadline."""
        reply: Future[T] = Future()

        def run() -> None:
            try:
                with pymongo.timeout(deadline):
                    reply.set_result(request())
            except BaseException as error:
                reply.set_exception(error)

        self.check()
        Thread(target=run, name="leasewarden-mongodb", daemon=True).start()
        while not wait([reply], _STOP_CHECK).done:
            self.check()
        return reply.result()

    def read[T](self, request: Callable[[], T]) -> T:
        """The deadline doubles after each timeout, because a selective filter may scan the oplog for long."""
        try:
            return self.send(request, self._read_deadline)
        except PyMongoError as error:
            if error.timeout and not isinstance(error, ServerSelectionTimeoutError):
                self._read_deadline = min(2 * self._read_deadline, _DEADLINE_MAX)
            raise

    def got_on(self) -> None:
        """One reply is not enough for this: to resume can take two long searches, with a quick request between them."""
        self._read_deadline = DEADLINE

    def check(self) -> None:
        if not self._leadership.is_valid():
            raise Stopped

    def pause(self, seconds: float) -> None:
        self._leadership.stopping.wait(seconds)
        self.check()
