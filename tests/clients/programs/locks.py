"""The promises of the plain lock, for threads and for asyncio. See ../promises.rs."""

import asyncio
import time
from collections.abc import Callable
from threading import Event

from checks import ask, has_outcomes, logged, promise, raises
from leasewarden import Leadership, LockError, aio, lead, lock, run_job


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


print("all kept")
