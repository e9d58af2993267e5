"""The promises of the client for asyncio. See ../promises.rs."""

import asyncio
import threading
from contextlib import suppress
from functools import partial

from checks import SHUT_DOWN, Panic, ask, has_outcomes, logged, promise, raises
from leasewarden import LockError, aio


def blow_up(error: BaseException) -> None:
    raise error


async def throw(error: BaseException, leadership: aio.Leadership) -> None:
    raise error


async def throw_in_thread(error: BaseException, leadership: aio.Leadership) -> None:
    await asyncio.to_thread(blow_up, error)


async def await_a_cancelled_task(leadership: aio.Leadership) -> None:
    task = asyncio.create_task(asyncio.sleep(600))
    task.cancel()
    await task


async def forever() -> None:
    await asyncio.Event().wait()


@promise
async def a_job_says_why_it_waits_and_outlasts_a_silent_store(stream: str) -> None:
    assert await aio.run_job("silent", lambda _: asyncio.sleep(0), min_hold=60)
    logged('the store of "silent" is silent', 2)


@promise
async def whatever_is_no_exit_or_cancellation_is_a_failure(stream: str) -> None:
    async def check(name: str, work: aio.Work, kind: type[BaseException], failure: str) -> None:
        turns, again = [work], asyncio.Event()

        async def fails_once(leadership: aio.Leadership) -> None:
            if turns:
                await turns.pop()(leadership)
            again.set()
            await leadership.stopping.wait()

        with raises(kind):
            await aio.run_job(name, work, min_hold=0)
        with raises(kind):
            await aio.lead_until_shutdown(name, work, shutdown=asyncio.Event())
        async with aio.lead_in_background(name, fails_once):
            await again.wait()
        await asyncio.to_thread(has_outcomes, name, *[f"failed {failure}"] * 3, "stopped")
        logged(f"{name}' has failed", 2)

    await check("panic", partial(throw, Panic()), Panic, "Panic")
    await check("thread", partial(throw_in_thread, Panic()), Panic, "Panic")
    await check("stray", await_a_cancelled_task, RuntimeError, "CancelledError")
    await check("generator", partial(throw, GeneratorExit()), RuntimeError, "RuntimeError")
    await check("generator-thread", partial(throw_in_thread, GeneratorExit()), RuntimeError, "RuntimeError")
    group = BaseExceptionGroup("", [Panic(), asyncio.CancelledError()])
    await check("group", partial(throw, group), type(group), "BaseExceptionGroup")


@promise
async def a_block_tells_its_cancellation_from_a_failure(stream: str) -> None:
    async def block(name: str, work: aio.Work) -> None:
        async with aio.lead(name) as leadership:
            await work(leadership)

    async def cancelled(leadership: aio.Leadership) -> None:
        task.cancel()
        await forever()

    with raises(Panic):
        await block("block-panic", partial(throw, Panic()))
    has_outcomes("block-panic", "failed Panic")
    task = asyncio.create_task(block("block-cancelled", cancelled))
    await asyncio.wait([task])
    has_outcomes("block-cancelled", "stopped")
    with raises(asyncio.CancelledError):
        await block("block-stray", await_a_cancelled_task)
    has_outcomes("block-stray", "failed CancelledError")


@promise
async def work_may_stop_by_awaiting_a_task_that_it_has_cancelled(stream: str) -> None:
    async def work(leadership: aio.Leadership) -> None:
        shutdown.set() if ask(stream, "bodies").count(",") == 2 else ask(stream, "stop")
        await leadership.stopping.wait()
        await await_a_cancelled_task(leadership)

    shutdown = asyncio.Event()
    await aio.lead_until_shutdown(stream, work, shutdown=shutdown)
    has_outcomes(stream, "stopped", "stopped")


@promise
async def a_job_that_is_stopped_or_loses_its_lock_says_so(stream: str) -> None:
    async def work(action: str, leadership: aio.Leadership) -> None:
        if action == "cancel":
            task.cancel()
        else:
            shutdown.set() if action == "shutdown" else ask(stream, action)
        await (forever() if action == "lose" else leadership.stopping.wait())

    # The recipe for FastAPI passes an event of `threading`.
    shutdown = threading.Event()
    for action in "lose", "stop", "cancel", "shutdown":
        job = aio.run_job(stream, partial(work, action), min_hold=0, shutdown=shutdown)  # type: ignore[arg-type]
        task = asyncio.create_task(job)
        await asyncio.wait([task])
        with raises(asyncio.CancelledError) if action == "cancel" else raises(LockError, "may be unfinished"):
            task.result()
    has_outcomes(stream, "failed lost the lock", "stopped", SHUT_DOWN, SHUT_DOWN)
    logged("the job", 0)


@promise
async def a_cancelled_job_has_finished_unless_the_cancellation_has_reached_its_work(stream: str) -> None:
    async def work(seconds: float, leadership: aio.Leadership) -> None:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(seconds)

    for seconds, ttl, outcome in (0.2, 600, "finished"), (600, 1, SHUT_DOWN):
        task = asyncio.create_task(aio.run_job(f"{stream}{ttl}", partial(work, seconds), ttl=ttl, min_hold=0))
        await asyncio.wait([task])
        assert task.cancelled()
        has_outcomes(f"{stream}{ttl}", outcome)


@promise
async def l_nobody_can_undo_a_stop(stream: str) -> None:
    async with aio.lead(stream) as leadership:
        ask(stream, "stop")
        await leadership.stopping.wait()
        leadership.stopping.clear()
        assert leadership.stopping.is_set()


@promise
async def a_loss_interrupts_a_block_unless_its_cleanup_raises_and_spares_a_shielded_one(stream: str) -> None:
    may_end = asyncio.Event()
    cleanup = asyncio.create_task(may_end.wait())
    with raises(LockError, "was lost"):
        async with aio.lead(stream):
            ask(stream, "lose")
            try:
                await forever()
            finally:
                await asyncio.shield(cleanup)
    may_end.set()
    assert await cleanup
    with raises(KeyError):
        async with aio.lead(stream):
            ask(stream, "lose")
            try:
                await forever()
            finally:
                raise KeyError


@promise
async def a_thread_that_is_left_behind_skips_jobs_and_ends_a_wait_with_held(stream: str) -> None:
    def block() -> None:
        ask(stream, "lose")
        may_end.wait()

    may_end = threading.Event()
    try:
        with raises(LockError, "has lost its lock"):
            await aio.run_job(stream, lambda _: asyncio.to_thread(block), min_hold=0)
        assert not await aio.run_job(stream, partial(throw, Panic()), min_hold=0)
        with raises(LockError, "earlier work"):
            async with aio.lead(stream, wait=0.2):
                pass
    finally:
        may_end.set()


@promise
async def the_end_of_a_lifespan_cancels_work_after_a_ttl(stream: str) -> None:
    async def work(leadership: aio.Leadership) -> None:
        begun.set()
        await forever()

    begun, now = asyncio.Event(), asyncio.get_running_loop().time
    async with aio.lead_in_background(stream, work, 1):
        await begun.wait()
        ended = now()
    assert now() - ended >= 1
    has_outcomes(stream, "stopped")


print("all kept")
