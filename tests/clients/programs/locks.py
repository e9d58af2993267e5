"""The promises of the plain lock, for threads and for asyncio. See ../promises.rs."""

import asyncio

from checks import ask, promise
from leasewarden import aio, lead, lock, run_job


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


print("all kept")
