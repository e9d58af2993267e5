"""The result of `lock` and `lead`: a reusable context manager and decorator, which refuses any other use.

Each use gets a block of its own, which waits for the lock and releases it. The decorators of `contextlib` would accept
an async function or a generator, and release the lock before its first line runs.
"""

import inspect
import os
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import wraps
from typing import TYPE_CHECKING, Any, NoReturn

from ._endings import Cancelled
from ._options import Options
from ._results import await_result, wait_for_result
from ._server import LockError

if TYPE_CHECKING:
    from ._leadership import BaseLeadership


_USE_AIO = "`leasewarden.{0}` is not for async code. Use `async with aio.{0}(...)` or `@aio.{0}(...)`"
_USE_ASYNC_WITH = "`aio.{0}` needs `async with`, or an async function to decorate. Elsewhere, use `leasewarden.{0}`"
_IS_GENERATOR = "a lock cannot decorate a generator, which would run after the release. Take the lock inside it"


class _Reusable[Block]:
    _usage: str

    def __init__(self, options: Options, new_block: Callable[[], Block]) -> None:
        self._options, self._new_block = options, new_block
        self._call = "lock" if options.kind == "lock" else "lead"
        # By process, because a forked child inherits the block of its parent.
        self._running: dict[int, Block] = {}

    def _admit(self, block: Block) -> bool:
        """A block may end in any thread, so with two at once, the end of one could release the lock of the other."""
        return self._running.setdefault(os.getpid(), block) is block

    def _leave(self) -> Block:
        return self._running.popitem()[1]

    def _refuse_overlap(self) -> NoReturn:
        detail = f"an earlier block of this object has lost the lock {self._options.stream!r}, but still runs"
        raise LockError({"status": 409, "code": "held", "detail": f"{detail}. Try again when it has ended"})

    def _begin_decorating(self, function: Callable[..., object]) -> None:
        self._options.is_entered = True
        if isinstance(function, classmethod):
            raise TypeError("a lock can only decorate a function. Put it directly above the `def`")
        if _is_generator(function):
            raise TypeError(_IS_GENERATOR)

    # Type checkers must still report these mistakes.
    if not TYPE_CHECKING:

        def __bool__(self) -> NoReturn:
            self._options.is_entered = True
            usage = self._usage.format(self._call)
            raise TypeError(f"`if` does not take a lock. Use `{usage} as leadership`. To try once, pass wait=0")

        def __getattr__(self, name: str) -> NoReturn:
            # `copy` asks for attributes before `__init__` has run.
            usage = self._usage.format(vars(self).get("_call", "lock"))
            raise AttributeError(f"a lock has no `{name}`. Use `{usage} as leadership`. To try once, pass wait=0")


class Lock[Held: BaseLeadership](_Reusable[AbstractContextManager[Held]]):
    _usage = "with {}(...)"

    def __enter__(self) -> Held:
        block = self._new_block()
        leadership = block.__enter__()
        if not self._admit(block):
            block.__exit__(Cancelled, Cancelled(), None)
            self._refuse_overlap()
        return leadership

    def __exit__(self, *error: Any) -> None:
        self._leave().__exit__(*error)

    def __call__[**Arguments, Result](self, function: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
        self._begin_decorating(function)
        if inspect.iscoroutinefunction(function):
            raise TypeError(_USE_AIO.format(self._call))

        @wraps(function)
        def locked(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
            with self._new_block() as leadership:
                result = function(*args, **kwargs)
                self._check_has_run(function, result)
                wait_for_result(leadership._campaign, result, reaches_caller=True)
                return result

        return locked

    def _check_has_run(self, function: Callable[..., object], result: object) -> None:
        """Another decorator may hide an async function or a generator. Only the result tells whether that has run."""
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError(_USE_AIO.format(self._call))
        is_lazy = inspect.isgenerator(result) or inspect.isasyncgen(result)
        is_manager = isinstance(result, AbstractContextManager | AbstractAsyncContextManager)
        if (is_lazy or is_manager) and _is_generator(inspect.unwrap(function)):
            raise TypeError(_IS_GENERATOR)

    if not TYPE_CHECKING:

        def __aenter__(self, *_: object) -> NoReturn:
            raise TypeError(_USE_AIO.format(self._call))

        __aexit__ = __aenter__


class AsyncLock[Held: BaseLeadership](_Reusable[AbstractAsyncContextManager[Held]]):
    _usage = "async with aio.{}(...)"

    async def __aenter__(self) -> Held:
        block = self._new_block()
        leadership = await block.__aenter__()
        if not self._admit(block):
            await block.__aexit__(Cancelled, Cancelled(), None)
            self._refuse_overlap()
        return leadership

    async def __aexit__(self, *error: Any) -> None:
        await self._leave().__aexit__(*error)

    def __call__[**Arguments, Result](
        self, function: Callable[Arguments, Awaitable[Result]]
    ) -> Callable[Arguments, Coroutine[Any, Any, Result]]:
        self._begin_decorating(function)
        is_async = any(map(inspect.iscoroutinefunction, (function, inspect.unwrap(function))))
        if inspect.isfunction(function) and not is_async:
            raise TypeError(_USE_ASYNC_WITH.format(self._call))

        @wraps(function)
        async def locked(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
            async with self._new_block() as leadership:
                result = await function(*args, **kwargs)
                await await_result(leadership._campaign, result, reaches_caller=True)
                return result

        return locked

    if not TYPE_CHECKING:

        def __enter__(self, *_: object) -> NoReturn:
            raise TypeError(_USE_ASYNC_WITH.format(self._call))

        __exit__ = __enter__


def _is_generator(function: object) -> bool:
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)
