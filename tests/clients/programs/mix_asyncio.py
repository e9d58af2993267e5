"""The program that ../table/mix/pod.rs describes, with asyncio."""

import asyncio
import math
import os
import signal
import sys
from pathlib import Path

from leasewarden import Cancelled, LockError
from leasewarden.aio import Leadership, lead_until_shutdown, lock, run_job

pod, ttl = os.environ["POD_NAME"], int(sys.argv[3]) / 1000


async def compete(journal: Path, shutdown: asyncio.Event) -> None:
    stream, token = journal.name, 0

    def note(word: str) -> None:
        with journal.open("a") as file:
            file.write(f"{token} {pod} {word}\n")

    async def work(leadership: Leadership) -> None:
        nonlocal token
        token, steps, is_asked = leadership.token, math.inf if "service" in stream else 3, False
        note("begins")
        try:
            while steps:
                await asyncio.sleep(0.5)
                is_asked = "blind" not in stream and not leadership.is_valid()
                note("lingers" if is_asked else "works")
                if journal.with_name(pod).exists():
                    steps = 0 if is_asked else steps - 1
        finally:
            note("loses" if not leadership.remaining() else "quits" if is_asked else "finishes")

    if "service" in stream:
        await lead_until_shutdown(stream, work, ttl, shutdown=shutdown)
    while not token and not shutdown.is_set():
        try:
            if "job" in stream:
                note("returns" if await run_job(stream, work, ttl=ttl, min_hold=600, shutdown=shutdown) else "skips")
            else:
                async with lock(stream, ttl, shutdown=shutdown) as leadership:
                    await work(leadership)
                note("returns")
        except LockError as error:
            note(error.code)
        except Cancelled:
            return
        await asyncio.sleep(2)


async def main() -> None:
    shutdown = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shutdown.set)
    await asyncio.gather(shutdown.wait(), *(compete(Path(journal), shutdown) for journal in sys.argv[2].split(":")))
    print("done")


asyncio.run(main())
