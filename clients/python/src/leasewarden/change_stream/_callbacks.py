"""Makes sure that the user's handler or hook has done its work before the checkpoint moves."""

import inspect

from .._leadership import Leadership
from .._results import logging_long_wait, thread_futures, wait_until_lost
from ._errors import Stopped, Unawaitable


def check_function(name: str, function: object) -> None:
    """Nobody would await a coroutine or iterate over a generator, so each event would count as handled."""
    lazy = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
    if not callable(function) or any(is_kind(function) for is_kind in lazy):
        raise TypeError(f"{name} must be a function that is not async and has no yield, but is {function!r}")


def wait_for_callback(result: object, leadership: Leadership | None = None) -> None:
    """Waits for the futures in a result, and raises the first of their errors. Raises `Stopped` if the lock is lost."""
    if result is None:
        return
    try:
        found = thread_futures("your function", result)
    except TypeError as mistake:
        raise Unawaitable(*mistake.args) from None
    if leadership and not all(future.done() for future in found):
        with logging_long_wait(leadership._campaign):
            wait_until_lost(leadership._campaign, found)
        if not all(future.done() for future in found):
            raise Stopped
    for future in found:
        if future.cancelled():
            raise RuntimeError("your function has returned a future that was cancelled")
        # The result may be unfinished work again, as from `pool.submit` of an async function.
        wait_for_callback(future.result(), leadership)
