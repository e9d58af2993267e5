"""The app that ../migrations.rs describes."""

import asyncio
import os
import signal
import sys
import threading
import time

from leasewarden import Cancelled, LockError, aio, lock

mode, name, ttl = sys.argv[1], sys.argv[2], int(sys.argv[3]) / 1000
wait = 0 if "NO_WAIT" in os.environ else None


def end() -> None:
    if os.path.exists("fail"):
        raise ArithmeticError


def migrate() -> None:
    shutdown = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
    with lock(name, ttl, wait=wait, shutdown=shutdown) as leadership:
        print("migrates")
        while leadership.is_valid() and not os.path.exists("finish"):
            time.sleep(0.05)
        end()


async def migrate_async() -> None:
    shutdown = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shutdown.set)
    async with aio.lock(name, ttl, wait=wait, shutdown=shutdown) as leadership:
        print("migrates")
        try:
            # After a loss, only the cancellation ends this loop.
            while (leadership.is_valid() or not leadership.remaining()) and not os.path.exists("finish"):
                await asyncio.sleep(0.05)
        finally:
            end()


try:
    if mode == "asyncio":
        asyncio.run(migrate_async())
    else:
        migrate()
    print("app starts")
except LockError as error:
    print("app", error.code)
except Cancelled:
    print("app cancelled")
except ArithmeticError:
    print("app failed")
