"""The promises of the plain lock, for threads and for asyncio. See ../promises.rs."""

import asyncio
import os
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager
from contextvars import copy_context
from functools import partial
from itertools import chain, repeat
from threading import Event
from typing import Any
from unittest.mock import patch

from checks import URL, ask, has_outcomes, logged, promise, raises, said
from leasewarden import Leadership, LockError, aio, lead, lock, run_job


def pass_through(stream: str, url: str | None = None) -> None:
    """The stub grants a lock to everybody, so this returns where a real server would let it wait."""
    with lock(stream, url=url):
        pass


def stop_unseen(leadership: Leadership | aio.Leadership) -> None:
    assert leadership.is_valid() and leadership.token and not leadership.lost.is_set()
    ask(leadership.stream, "stop")
    ask(leadership.stream, "extend")
    while leadership.remaining() <= 600:
        time.sleep(0.01)


@promise
def the_server_learns_the_kind_of_work(stream: str) -> None:
    with lock(stream), lead(stream, wait=0):
        run_job(stream, lambda _: None, min_hold=0)
    run_job(stream, lambda _: run_job(stream, lambda _: None, min_hold=0), min_hold=0)
    assert ask(stream, "kinds") == "lock,none,nested,job,nested,"


@promise
async def the_server_learns_the_kind_of_async_work(stream: str) -> None:
    async with aio.lock(stream), aio.lead(stream, wait=0):
        await aio.run_job(stream, lambda _: asyncio.sleep(0), min_hold=0)
    await aio.run_job(stream, lambda _: aio.run_job(stream, lambda _: asyncio.sleep(0), min_hold=0), min_hold=0)
    assert ask(stream, "kinds") == "lock,none,nested,job,nested,"


@promise
def a_stop_that_the_work_cannot_have_seen_is_excused_except_for_a_service(stream: str) -> None:
    for take in lock, lead:
        with take(stream) as leadership:
            stop_unseen(leadership)
    assert run_job(stream, stop_unseen, min_hold=0)
    has_outcomes(stream, "finished", "stopped", "finished")
    logged("the job", 0)


@promise
def any_other_stop_interrupts(stream: str) -> None:
    with raises(LockError, "a request to stop"), lock(stream) as leadership:
        assert not leadership.stopping.is_set()
        stop_unseen(leadership)
    with raises(KeyboardInterrupt), lock(stream) as leadership:
        stop_unseen(leadership)
        raise KeyboardInterrupt
    shutdown = Event()
    endings: list[Callable[[Leadership], object]] = [
        Leadership.is_valid,
        lambda held: held.fail("no disk"),
        lambda held: (ask(stream, "quit"), held.lost.wait()),
        lambda _: shutdown.set(),
    ]
    for end in endings:
        with raises(LockError, "before you repeat it"), lock(stream, shutdown=shutdown) as leadership:
            stop_unseen(leadership)
            end(leadership)
    has_outcomes(stream, "stopped", "stopped", "stopped", "failed no disk", "failed lost the lock", "stopped")


@promise
async def async_work_is_excused_only_if_it_cannot_have_seen_the_stop(stream: str) -> None:
    async with aio.lock(stream) as leadership:
        await asyncio.to_thread(stop_unseen, leadership)
    assert await aio.run_job(stream, lambda held: asyncio.to_thread(stop_unseen, held), min_hold=0)
    logged("the job", 0)
    with raises(LockError, "a request to stop"):
        async with aio.lock(stream) as leadership:
            stop_unseen(leadership)
            await leadership.stopping.wait()
    has_outcomes(stream, "finished", "finished", "stopped")


@promise
def a_lock_outlasts_the_refusals_of_a_stopping_server(stream: str) -> None:
    with lock("restarts", wait=600):
        assert ask("restarts", "kinds") == "lock,lock,lock,"


@promise
def a_thread_cannot_wait_for_its_own_lock(stream: str) -> None:
    with lock(stream), lock(stream + "2"):
        for url in None, URL + "/", URL.replace("http://127.0.0.1", "LOCALHOST"):
            with raises(LockError, "already holds the lock"):
                pass_through(stream, url)
        for wait in 0, 600:
            try:
                with lock(stream, wait=wait):
                    raise AssertionError
            except LockError as error:
                assert error.code == "held"
        pass_through(stream, URL + "/another-server")
    pass_through(stream)
    logged("does not compete", 0)


@promise
def other_threads_and_forked_children_may_wait(stream: str) -> None:
    with lock(stream):
        if not (child := os.fork()):
            pass_through(stream)
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
        with ThreadPoolExecutor() as pool:
            pool.submit(copy_context().run, lambda: pass_through(stream)).result()


@promise
def the_thread_of_a_pool_may_wait_for_the_lock_of_an_earlier_request(stream: str) -> None:
    """FastAPI enters and leaves a dependency like this."""
    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        pool.submit(copy_context().run, lambda: stack.enter_context(lock(stream))).result()
        pool.submit(copy_context().run, lambda: pass_through(stream)).result()
    has_outcomes(stream, "finished", "finished")


@promise
async def a_task_cannot_wait_for_its_own_lock_but_its_children_may(stream: str) -> None:
    async def inner() -> None:
        async with aio.lock(stream):
            pass

    async with aio.lock(stream):
        with raises(LockError, "already holds the lock"):
            await inner()
        with raises(LockError, "already holds the lock"):
            pass_through(stream)
        await asyncio.create_task(inner())
        await asyncio.to_thread(pass_through, stream)
    await inner()


@promise
def a_lock_ignores_the_clock_of_a_test(stream: str) -> None:
    """freezegun replaces the clock like this."""
    with patch("time.monotonic", return_value=1e9) as clock, lock(stream) as leadership:
        clock.return_value += 86_400
        assert leadership.is_valid()
    has_outcomes(stream, "finished")


@promise
def one_object_serves_many_blocks_threads_and_calls(stream: str) -> None:
    shared = lock(stream)

    @shared
    def double(number: int) -> int:
        with raises(LockError, "already holds the lock"), shared:
            pass
        return 2 * number

    with raises(KeyError), shared:
        raise KeyError
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        assert list(pool.map(double, [1, 2])) == [2, 4]
        assert pool.submit(lambda: stack.enter_context(shared)).result().is_valid()
    has_outcomes(stream, "failed KeyError", "finished", "finished", "finished")


@promise
async def one_object_serves_many_async_blocks_and_calls(stream: str) -> None:
    shared = aio.lock(stream)

    @shared
    async def double(number: int) -> int:
        with raises(LockError, "already holds the lock"):
            await double(number)
        return 2 * number

    assert list(await asyncio.gather(double(1), double(2))) == [2, 4]
    for _ in range(2):
        async with AsyncExitStack() as stack:
            assert (await stack.enter_async_context(shared)).is_valid()
    has_outcomes(stream, "finished", "finished", "finished", "finished")


@promise
def the_blocks_of_one_object_never_overlap_after_a_loss(stream: str) -> None:
    shared = lock(stream)
    with raises(LockError, "was lost"), shared as leadership:
        ask(stream, "lose")
        leadership.lost.wait()
        with raises(LockError, "still runs"), ThreadPoolExecutor() as pool:
            pool.submit(shared.__enter__).result()
    with shared:
        pass
    has_outcomes(stream, "stopped", "failed lost the lock", "finished")


@promise
def a_decorated_function_never_runs_unlocked_in_silence(stream: str) -> None:
    def generator() -> Iterator[None]:
        yield

    async def async_generator() -> AsyncIterator[None]:
        yield

    class Handler:
        async def __call__(self) -> None:
            pass

    cases: list[tuple[Any, object, str]] = [
        (aio.lock, async_generator, "Take the lock inside it"),
        (aio.lead, async_generator, "Take the lock inside it"),
        (aio.lock, pass_through, "use `leasewarden.lock`"),
        (aio.lead, pass_through, "use `leasewarden.lead`"),
    ]
    for plain in lock, lead:
        cases += [
            (plain, generator, "Take the lock inside it"),
            (plain, async_generator, "Take the lock inside it"),
            (plain, partial(generator), "Take the lock inside it"),
            (plain, contextmanager(generator), "Take the lock inside it"),
            (plain, classmethod(print), "directly above"),
            (plain, asyncio.sleep, f"@aio.{plain.__name__}"),
            (plain, partial(asyncio.sleep, 0), f"@aio.{plain.__name__}"),
            (plain, Handler(), f"@aio.{plain.__name__}"),
            (plain, lambda: asyncio.sleep(0), f"@aio.{plain.__name__}"),
        ]
    for take, function, advice in cases:
        with raises(TypeError, advice):
            take(stream)(function)()
    with raises(TypeError, "a generator, which the lock cannot cover"):
        lock(stream)(lambda: generator())()
    assert list(lock(stream)(lambda: (row for row in [1]))()) == [1]
    logged("a generator, which the lock cannot cover")
    logged("does not compete", 0)


@promise
def the_error_of_a_returned_future_is_raised_when_all_have_ended(stream: str) -> None:
    with ThreadPoolExecutor() as pool, raises(ZeroDivisionError):
        slow = pool.submit(time.sleep, 0.5)
        try:
            lock(stream)(lambda: (pool.submit(divmod, 1, 0), slow))()
        finally:
            assert slow.done()
    has_outcomes(stream, "failed ZeroDivisionError")


@promise
def a_lock_waits_for_the_futures_in_a_dict(stream: str) -> None:
    with ThreadPoolExecutor() as pool:
        [(key, value)] = lock(stream)(lambda: {pool.submit(time.sleep, 0.3): pool.submit(time.sleep, 0.6)})().items()
        assert key.done() and value.done()


@promise
def the_error_of_a_returned_future_asks_the_others_to_stop(stream: str) -> None:
    def work(leadership: Leadership) -> object:
        return [pool.submit(leadership.stopping.wait), pool.submit(divmod, 1, 0)]

    with ThreadPoolExecutor() as pool, raises(ZeroDivisionError):
        run_job(stream, work, min_hold=60)
    has_outcomes(stream, "failed ZeroDivisionError")


@promise
def an_exit_keeps_the_lock_until_the_returned_futures_have_ended(stream: str) -> None:
    def work(leadership: Leadership) -> object:
        tasks.append(pool.submit(lambda: leadership.stopping.wait() and not leadership.lost.wait(0.3)))
        return tasks

    tasks: list[Future[bool]] = []
    signal_handler = patch("concurrent.futures.wait", side_effect=chain([SystemExit(143)], repeat(None)))
    with ThreadPoolExecutor() as pool, signal_handler, raises(SystemExit):
        run_job(stream, work, min_hold=60)
    assert tasks[0].result()


@promise
def a_long_wait_for_a_future_is_logged_and_ends_with_the_lock(stream: str) -> None:
    def lose() -> None:
        while not said:
            time.sleep(0.02)
        ask(stream, "lose")

    with ThreadPoolExecutor() as pool, raises(LockError, "was lost"):
        lock(stream, 1)(lambda: [pool.submit(lose), Future()])()
    logged("until the futures end")


@promise
async def an_async_lock_covers_returned_futures_and_refuses_what_has_not_begun(stream: str) -> None:
    @aio.lock(stream)
    async def returns(result: object) -> object:
        return result

    async def lose() -> None:
        ask(stream, "lose")
        await asyncio.Event().wait()

    @aio.lock(stream)
    async def starts_a_task() -> object:
        tasks.append(asyncio.create_task(lose()))
        return tasks

    tasks: list[asyncio.Task[None]] = []
    slow = asyncio.create_task(asyncio.sleep(0.5))
    with ThreadPoolExecutor() as pool, raises(ZeroDivisionError):
        await returns([pool.submit(divmod, 1, 0), slow])
    assert slow.done()
    assert await returns(slow) is slow
    with raises(LockError, "was lost"):
        await starts_a_task()
    assert tasks[0].cancelled()
    with raises(TypeError, "Await it"):
        await returns([asyncio.sleep(0)])
    with raises(TypeError, "Use `leasewarden.aio`"):
        lock(stream)(asyncio.Future[None])()


@promise
async def any_other_use_says_how_to_go_on(stream: str) -> None:
    for_threads: Any = lock(stream)
    for_tasks: Any = aio.lock(stream)
    with raises(TypeError, "needs `async with`"), for_tasks:
        pass
    with raises(TypeError, "Use `async with aio.lock"):
        async with for_threads:
            pass
    for each in for_threads, for_tasks:
        with raises(TypeError, "await"):
            await each
        for method in "acquire", "release", "locked":
            with raises(AttributeError, "lock(...) as leadership"):
                getattr(each, method)()
    with raises(TypeError, '@lock("name")'):
        lock(for_threads)
    assert not ask(stream, "kinds")


print("all kept")
