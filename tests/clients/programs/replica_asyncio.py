"""The program that ../table/replica.rs describes, with asyncio."""

import asyncio
import os
import signal
import sys
import traceback
from contextlib import closing
from pathlib import Path

from leasewarden import LockError
from leasewarden.aio import Leadership, lead_until_shutdown, run_job

manner, finish = os.environ["MANNER"], Path("finish")


def note(leadership: Leadership, text: str) -> None:
    with open(os.environ["JOURNAL"], "a") as journal:
        journal.write(f"{leadership.token} {os.environ['POD_NAME']} {text}\n")


async def poll(leadership: Leadership) -> None:
    while leadership.is_valid() and not finish.exists():
        note(leadership, "works")
        leadership.progress()
        await asyncio.sleep(0.5)


async def wait(leadership: Leadership) -> None:
    """Without input, only a cancellation ends this."""
    reader, writer = await asyncio.open_connection("127.0.0.1", int(os.environ["INPUT"]))
    with closing(writer):
        while leadership.is_valid() and await reader.read(100) and not finish.exists():
            note(leadership, "works")
            leadership.progress()


async def work(leadership: Leadership) -> None:
    global manner
    note(leadership, "begins")
    try:
        await (wait if manner == "waits" else poll)(leadership)
        await asyncio.sleep(1)
    finally:
        finish.unlink(missing_ok=True)
        note(leadership, "loses" if leadership.lost.is_set() else "ends")
        if manner == "raises":
            manner = "polls"
            raise KeyError("the work has broken")


async def main(mode: str, stream: str, ttl: float) -> None:
    watchdog, min_hold = int(os.environ["WATCHDOG_MS"] or 0) / 1000 or None, int(os.environ["MIN_HOLD_MS"]) / 1000
    shutdown = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shutdown.set)
    input("ready\n")
    if mode == "service":
        # A loss alone must not need `restart`.
        await lead_until_shutdown(stream, work, ttl, watchdog=watchdog, restart=manner == "raises", shutdown=shutdown)
    while not shutdown.is_set():
        try:
            await run_job(stream, work, ttl=ttl, min_hold=min_hold, watchdog=watchdog, shutdown=shutdown)
        except LockError as error:
            print("job interrupted:" if error.code == "interrupted" else "job refused:", error, file=sys.stderr)
        except KeyError:
            traceback.print_exc()
        await asyncio.sleep(3)
    print("done")


asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3]) / 1000))
