"""The programs of ../python.rs. The mode is STYLE:CASE, and the style is `threads` or `asyncio`.

It prints `calls` first. The work prints `works`, and goes on until the file `finish` exists.
The last line is `result`, and what the call gave.
"""

import asyncio
import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import leasewarden
from leasewarden import LockError, aio

(style, case), stream, ttl = sys.argv[1].split(":"), sys.argv[2], int(sys.argv[3]) / 1000
shutdown: Any = threading.Event()


def shut_down(*_: object) -> None:
    shutdown.set()
    print("shuts down")


def steps(goes_on: Callable[[], bool] = lambda: True) -> None:
    print("works")
    while goes_on() and not Path("finish").exists():
        time.sleep(0.05)


def work(leadership: leasewarden.Leadership | aio.Leadership) -> object:
    if case == "checks":
        steps(leadership.is_valid)
    elif case == "future":
        return [ThreadPoolExecutor().submit(steps)]
    elif case != "returns":
        steps()
    return None


async def async_work(leadership: aio.Leadership) -> object:
    return work(leadership) if case in ("future", "returns") else await asyncio.to_thread(work, leadership)


def call() -> object:
    client: Any = aio if style == "asyncio" else leasewarden
    function = async_work if style == "asyncio" else work
    if case in ("returns", "stands-by"):
        result = client.lead_until_shutdown(stream, function, ttl, restart=True, shutdown=shutdown)
    else:
        min_hold = 4 if case == "frequent" else 3600
        result = client.run_job(stream, function, ttl=ttl, min_hold=min_hold, shutdown=shutdown)
    return asyncio.run(result) if style == "asyncio" else result


def take_the_signal() -> None:
    """The kernel may give a signal to any thread, and often does so after SIGSTOP and SIGCONT."""
    sys.stdin.readline()
    signal.pthread_kill(threading.get_ident(), signal.SIGTERM)


signal.signal(signal.SIGTERM, shut_down)
if case == "stands-by":
    threading.Thread(target=take_the_signal, daemon=True).start()
print("calls")
try:
    print("result", call())
except LockError as error:
    print("result", error.code)
except RuntimeError as error:
    print("result", error)
