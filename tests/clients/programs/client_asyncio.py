"""The program that ../client.rs describes, with asyncio."""

import asyncio
import os
import signal
import sys
from pathlib import Path

from leasewarden import LockError
from leasewarden.aio import Leadership, lead, lead_until_shutdown, run_job


async def work(leadership: Leadership) -> None:
    print("leads", leadership.token)
    if Path("fail").exists():
        raise RuntimeError("the work has failed")
    await leadership.stopping.wait()
    assert not leadership.is_valid()
    while not Path("finish").exists() and not leadership.lost.is_set():
        print("finishing")
        await asyncio.sleep(0.1)
    print("finished" if leadership.remaining() else "lost")


async def watched(leadership: Leadership) -> None:
    print("leads", leadership.token)
    while leadership.is_valid():
        if Path("hang").exists():
            Path("hang").unlink()
            await asyncio.Event().wait()
        leadership.progress()
        print("works")
        await asyncio.sleep(1)


async def returns(leadership: Leadership) -> None:
    if leadership.is_valid():
        print("leads", leadership.token)


async def raises(leadership: Leadership) -> None:
    raise KeyError("a secret")


async def main(mode: str, stream: str, ttl: float) -> None:
    shutdown = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shutdown.set)
    if mode in ("job", "raises", "complains"):
        async with lead(stream, ttl) as leadership:
            if mode == "raises":
                raise KeyError("a secret")
            if mode == "complains":
                leadership.fail('"disk"\tis full ' + "€" * 350_000)
    elif mode == "watched":
        watchdog = int(os.environ["WATCHDOG_MS"]) / 1000
        await lead_until_shutdown(stream, watched, ttl, watchdog=watchdog, shutdown=shutdown)
    elif mode == "limited":
        try:
            async with lead(stream, ttl, wait=int(os.environ["WAIT_MS"]) / 1000) as leadership:
                while leadership.is_valid() and not Path("finish").exists():
                    print("works")
                    await asyncio.sleep(0.1)
        except LockError as error:
            print("refused", error.code, error)
    elif mode == "scheduled":
        min_hold = int(os.environ["MIN_HOLD_MS"]) / 1000
        while line := await asyncio.to_thread(sys.stdin.readline):
            try:
                ran = await run_job(stream, raises if line == "fail\n" else returns, ttl=ttl, min_hold=min_hold)
                print("job ran" if ran else "job skipped")
            except LockError as error:
                print("job refused", error.code, error)
            except KeyError:
                print("job failed")
    elif mode == "returns":
        await lead_until_shutdown(stream, returns, ttl, shutdown=shutdown)
    elif mode == "once":
        async with lead(stream, ttl) as leadership:
            assert leadership.is_valid()
            await work(leadership)
    else:
        await lead_until_shutdown(stream, work, ttl, shutdown=shutdown)
    print("done")


asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3]) / 1000))
