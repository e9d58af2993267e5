"""Follows the commands of `kept.rs`, with threads or with asyncio."""

import asyncio
import ctypes
import os
import signal
import sys
from contextlib import suppress
from threading import Event, Timer
from types import ModuleType

from leasewarden import Cancelled, acquire, aio, lock, release

TTL = 600


def with_threads(command: str, count: int) -> None:
    if command == "give-up":
        shutdown = Event()
        Timer(0.3, shutdown.set).start()
        with suppress(Cancelled), lock("orders", TTL, shutdown=shutdown):
            raise AssertionError
        return
    for _ in range(count):
        with lock("orders", TTL):
            if command == "hold":
                print("holding")
                Event().wait()


async def with_asyncio(command: str, count: int) -> None:
    if command == "give-up":
        with suppress(TimeoutError):
            async with asyncio.timeout(0.3), aio.lock("orders", TTL):
                raise AssertionError
        return
    for _ in range(count):
        async with aio.lock("orders", TTL):
            if command == "hold":
                print("holding")
                await asyncio.Event().wait()


def take_pairs(name: str, count: int) -> None:
    for _ in range(count):
        acquire(name, name)
        release(name, name)


def fork(is_from_c: bool) -> None:
    """Both use the server at the same time. The child then lives until the test closes the folder."""
    is_child = (ctypes.PyDLL(None).fork() if is_from_c else os.fork()) == 0
    take_pairs("child" if is_child else "parent", 50)
    # One write, because both print at once.
    print("forked\n", end="")
    if is_child:
        while os.path.exists(folder):
            Event().wait(0.1)
        os._exit(0)


def time_out() -> None:
    """The signal arrives while this thread itself waits for the reply."""

    def handle(*_: object) -> None:
        raise TimeoutError

    signal.signal(signal.SIGALRM, handle)
    with suppress(TimeoutError):
        signal.setitimer(signal.ITIMER_REAL, 0.02)
        with lock("orders", TTL):
            raise AssertionError
    print("timed out")


folder = os.getcwd()
for line in sys.stdin:
    command, _, number = line.strip().partition(" ")
    count = int(number or 1)
    if command == "uwsgi":
        # Its master has this module, and forks in C.
        sys.modules["uwsgi"] = ModuleType("uwsgi")
        vars(sys.modules["uwsgi"])["worker_id"] = lambda: 0
        print("master")
    elif command.startswith("fork"):
        fork(command == "fork-in-c")
    elif command == "time-out":
        time_out()
    elif command == "pairs":
        take_pairs("pairs", count)
        print("paired")
    else:
        asyncio.run(with_asyncio(command, count)) if sys.argv[1] == "asyncio" else with_threads(command, count)
        print("gave up" if command == "give-up" else "locked")
