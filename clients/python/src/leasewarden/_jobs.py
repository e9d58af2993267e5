"""The functions that the work of a leader runs in executors, as `asyncio.to_thread` does.

If the task that awaits such a function is cancelled, the function runs on, and asyncio no longer says when it ends.
Any timeout or task group inside the work does that, and so does the end of `asyncio.run`. So we wrap the loop's
`run_in_executor`. A context variable tells the calls of the work from all others, which pass through unchanged.
"""

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextvars import ContextVar
from typing import Any
from weakref import WeakSet

from ._options import Options

# A task can lead several streams at once.
_current: ContextVar[tuple[Jobs, ...]] = ContextVar("leasewarden.jobs", default=())
_wrapped: WeakSet[asyncio.AbstractEventLoop] = WeakSet()
# The server and the stream of each leadership that has ended before its functions.
_left_behind: dict[Jobs, tuple[str | None, str]] = {}

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_left_behind.clear)


def is_left_behind(options: Options) -> bool:
    """Whether a function from an earlier leadership of this stream still runs."""
    return (options.url, options.stream) in _left_behind.copy().values()


class Jobs:
    """Collects the functions that the current task and its new tasks give to an executor, until `close`."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.is_open = True
        self._unfinished: set[Future[Any]] = set()
        _current.set((*_open(), self))
        if loop not in _wrapped:
            _wrapped.add(loop)
            _wrap(loop)

    def add(self, job: Future[Any]) -> None:
        self._unfinished.add(job)
        job.add_done_callback(self._unfinished.discard)

    def close(self, options: Options, then: Callable[[], None]) -> None:
        """Calls `then` when all functions have ended, from any thread. This needs no running loop."""

        def check(_: object = None) -> None:
            if job := self._running():
                job.add_done_callback(check)
            else:
                _left_behind.pop(self, None)
                then()

        self.is_open = False
        if self._running():
            _left_behind[self] = options.url, options.stream
        check()

    def _running(self) -> Future[Any] | None:
        return next((job for job in self._unfinished.copy() if not job.done()), None)


def track(job: Future[Any], loop: asyncio.AbstractEventLoop | None = None) -> asyncio.Future[Any]:
    """Keeps the current task's locks until the job has ended. Returns a future to await."""
    for jobs in _open():
        jobs.add(job)
    return asyncio.wrap_future(job, loop=loop)


def _open() -> list[Jobs]:
    return [jobs for jobs in _current.get() if jobs.is_open]


def _wrap(loop: asyncio.AbstractEventLoop) -> None:
    original = loop.run_in_executor

    def submit_to_default(function: Callable[..., Any], *args: Any) -> Future[Any]:
        """The loop hides its default executor, and so the future that says whether a function still runs."""
        job: Future[Any] = Future()

        def run() -> None:
            if job.set_running_or_notify_cancel():
                try:
                    job.set_result(function(*args))
                except BaseException as error:
                    job.set_exception(error)

        # An executor that shuts down may never call `run`.
        original(None, run).add_done_callback(lambda _: job.cancel())
        return job

    def run_in_executor(executor: Executor | None, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        if not _open():
            return original(executor, func, *args)
        return track(submit_to_default(func, *args) if executor is None else executor.submit(func, *args), loop)

    loop.run_in_executor = run_in_executor  # type: ignore[assignment, method-assign]
