"""Leads with asyncio, works in a thread, and cancels the work in the way that the mode names.

The thread prints what the work of ../client.rs does. The program then stays until its input ends, so that its exit
does not release the lock.
"""

import asyncio
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Event

from leasewarden.aio import Leadership, lead, lead_until_shutdown

mode, stream, ttl = sys.argv[1], sys.argv[2], int(sys.argv[3]) / 1000
begun = Event()


def blocking(leadership: Leadership) -> None:
    print("leads", leadership.token)
    begun.set()
    while leadership.is_valid():
        time.sleep(0.1)
    while not Path("finish").exists():
        print("finishing")
        time.sleep(0.1)


async def has_begun() -> None:
    while not begun.is_set():
        await asyncio.sleep(0.1)


async def fail() -> None:
    await has_begun()
    raise LookupError


async def work(leadership: Leadership) -> None:
    try:
        if mode == "own-executor":
            await asyncio.get_running_loop().run_in_executor(ThreadPoolExecutor(), blocking, leadership)
        elif mode == "work-fails":
            await asyncio.gather(asyncio.to_thread(blocking, leadership), fail())
        elif mode == "exits":
            sys.exit(3)
        elif mode == "no-thread":
            begun.set()
            await asyncio.Event().wait()
        else:
            await asyncio.to_thread(blocking, leadership)
        print("work: returned")
    except asyncio.CancelledError:
        print("work: cancelled")
        raise


async def leader() -> None:
    if mode in ("block", "own-executor", "work-fails", "no-thread"):
        async with lead(stream, ttl) as leadership:
            await work(leadership)
    else:
        await lead_until_shutdown(stream, work, ttl, shutdown=asyncio.Event())


async def main() -> None:
    if mode == "exits":
        with suppress(SystemExit):
            await leader()
        return
    if mode == "task-group":
        with suppress(Exception):
            async with asyncio.TaskGroup() as group:
                group.create_task(leader())
                group.create_task(fail())
        return
    if mode in ("ctrl-c", "ctrl-c-twice", "work-fails"):
        return await leader()
    task = asyncio.create_task(leader())
    await has_begun()
    if mode == "timeout":
        await asyncio.wait_for(task, 0.1)
    elif mode != "run-ends":
        # This thread is not part of the work, so the release must not wait for it.
        asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)
        task.cancel()
        while mode == "cancel-often" and task.cancel():
            await asyncio.sleep(0.01)
        await asyncio.wait([task])
        print("task cancelled:", task.cancelled())


# A process that starts in the background ignores SIGINT.
signal.signal(signal.SIGINT, signal.default_int_handler)
with suppress(KeyboardInterrupt, LookupError, TimeoutError):
    asyncio.run(main())
sys.stdin.read()
