"""Tells a failure of the work from an exit or a cancellation.

To derive from `BaseException` alone makes an error neither of the two: PyO3 raises the panics of Rust that way.
"""

import signal
import sys
from contextlib import suppress
from traceback import walk_tb
from typing import Any

# A handler of SIGINT or SIGTERM passes these to `sys.exit`.
_SIGNAL_CODES = (130, 143)
# By name, so that we need not import greenlet or Trio.
_INTERRUPTS = {"SystemExit", "KeyboardInterrupt", "GeneratorExit", "GreenletExit", "Cancelled", "CancelledError"}


class Cancelled(Exception):
    """`shutdown` was set before this process could lead."""


class ignoring(suppress):
    """Like `suppress`, for the caller's thread. There, a signal handler may raise a `TimeoutError` of the program."""

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: Any) -> bool:
        return error is not None and super().__exit__(kind, error, traceback) and not _is_from_signal_handler(error)


def is_failure(error: BaseException, *, is_valid: bool) -> bool:
    """Work that is asked to stop often cancels a task, and awaits it. So a `CancelledError` is no failure then."""
    for part in _parts(error):
        if isinstance(part, SystemExit):
            if part.code and part.code not in _SIGNAL_CODES:
                return True
        elif not isinstance(part, Cancelled) and (not _is_interrupt(part) or (is_valid and _is_stray(part))):
            return True
    return False


def is_shutdown(error: BaseException) -> bool:
    """Whether the program itself has cut the work short. Work that is done may also call `sys.exit(0)`."""
    for part in _parts(error):
        if isinstance(part, SystemExit):
            if part.code in _SIGNAL_CODES or _is_from_signal_handler(part):
                return True
        elif isinstance(part, Cancelled) or must_pass(part):
            return True
    return False


def must_pass(error: BaseException) -> bool:
    """Whether this has an exit or a cancellation, which even `restart` must not swallow."""
    return any(_is_interrupt(part) and not _is_stray(part) for part in _parts(error))


def disguised(error: BaseException) -> RuntimeError:
    """For a failure of the work that our caller would take for its own cancellation."""
    failure = RuntimeError(f"the work has raised {type(error).__name__}, although nobody has cancelled it")
    failure.__cause__ = error
    return failure


def _parts(error: BaseException) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [part for inner in error.exceptions for part in _parts(inner)]
    return [error]


def _is_interrupt(error: BaseException) -> bool:
    return not isinstance(error, Exception) and any(kind.__name__ in _INTERRUPTS for kind in type(error).__mro__)


def _is_from_signal_handler(error: BaseException) -> bool:
    handlers = [getattr(signal.getsignal(number), "__code__", None) for number in signal.valid_signals()]
    return any(frame.f_code in handlers for frame, _ in walk_tb(error.__traceback__))


def _is_stray(error: BaseException) -> bool:
    """Code that awaits a cancelled task gets a `CancelledError`, although nobody has cancelled that code."""
    asyncio = sys.modules.get("asyncio")
    if not asyncio or not isinstance(error, asyncio.CancelledError):
        return False
    try:
        task = asyncio.current_task()
    except RuntimeError:  # no event loop runs in this thread
        return True
    return task is not None and not task.cancelling()
