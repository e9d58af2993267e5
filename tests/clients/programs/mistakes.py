"""Makes the call in each line of its input, and prints the errors and warnings on one line. See ../mistakes.rs."""

import asyncio
import logging
import sys
from datetime import timedelta
from subprocess import Popen
from threading import Event, current_thread

import leasewarden
from leasewarden import aio

said = []
imported = {"aio": aio, "timedelta": timedelta, "Popen": Popen, "current_thread": current_thread}


class Collector(logging.Handler):
    def emit(self, record):
        said.append(f"{record.levelname.lower()}: {record.getMessage()}")


def plain(leadership):
    pass


async def coroutine(leadership):
    pass


def generator(leadership):
    yield


async def returns(result):
    return result


async def enter(manager):
    async with manager:
        pass


async def call(function):
    function()


async def awaits_a_cancelled_task_once(leadership):
    if said:
        return stop.set()
    task = asyncio.create_task(asyncio.sleep(600))
    task.cancel()
    await task


async def cancels_work_that_raises(error):
    async def work(leadership):
        task.cancel()
        await leadership.stopping.wait()
        raise error

    task = asyncio.create_task(aio.lead_until_shutdown("f", work, 600, restart=True, shutdown=stop))
    await asyncio.wait([task])
    said.append(f"cancelled: {task.cancelled()}")


logging.getLogger("leasewarden").addHandler(Collector())
for line in sys.stdin:
    said.clear()
    stop = Event()
    try:
        result = eval(line, vars(leasewarden) | globals() | imported)
        if asyncio.iscoroutine(result):
            asyncio.run(result)
    except Exception as error:
        said.append(f"throws: {error}")
    print("said", *said)
