"""The promises of the plain lock, for threads and for asyncio. See ../promises.rs."""

import asyncio
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from contextvars import copy_context
from threading import Event
from unittest.mock import patch

from checks import URL, ask, has_outcomes, logged, promise, raises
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
    assert ask(stream, "kinds") == "lock,none,job,"


@promise
async def the_server_learns_the_kind_of_async_work(stream: str) -> None:
    async with aio.lock(stream), aio.lead(stream, wait=0):
        await aio.run_job(stream, lambda _: asyncio.sleep(0), min_hold=0)
    assert ask(stream, "kinds") == "lock,none,job,"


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
        with raises(LockError, "Run it again"), lock(stream, shutdown=shutdown) as leadership:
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


print("all kept")
