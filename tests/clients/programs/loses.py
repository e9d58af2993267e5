"""Async work that never asks whether it still leads. The mode is ENTRY:WORK, which are two names from below."""

import asyncio
import sys
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

from leasewarden import LockError, aio

(entry, kind), stream, ttl = sys.argv[1].split(":"), sys.argv[2], int(sys.argv[3]) / 1000


def block() -> None:
    print("blocks")
    while not Path("finish").exists():
        time.sleep(0.05)


async def next_order() -> int:
    time.sleep(0.01)
    return 1


async def orders() -> AsyncIterator[int]:
    while True:
        # Without the task, this loop would never let the event loop run.
        yield await asyncio.wait_for(asyncio.create_task(next_order()), 5)


async def work(leadership: aio.Leadership) -> None:
    print("leads", leadership.token)
    try:
        if kind == "thread":
            await asyncio.to_thread(block)
        elif kind == "swallows":
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
        elif kind == "backlog":
            async for _ in orders():
                pass
        elif kind == "ignores":
            while not Path("finish").exists():
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(0.1)
        elif kind == "listens":
            await leadership.stopping.wait()
            print("stops its scheduler")
        await asyncio.Event().wait()
    finally:
        await asyncio.sleep(0)
        print("has ended")


async def main() -> None:
    if entry == "lead_in_background":
        async with aio.lead_in_background(stream, work, ttl):
            await asyncio.Event().wait()
    elif entry == "lead_until_shutdown":
        await aio.lead_until_shutdown(stream, work, ttl, shutdown=asyncio.Event())
    elif entry == "watchdog":
        await aio.lead_until_shutdown(stream, work, ttl, watchdog=1, shutdown=asyncio.Event())
    while entry == "lead":
        with suppress(LockError):
            async with aio.lead(stream, ttl) as leadership:
                await work(leadership)
    while entry == "run_job":
        with suppress(LockError):
            print("ran:", await aio.run_job(stream, work, ttl=ttl, min_hold=0))
        await asyncio.sleep(0.1)


asyncio.run(main())
