"""Takes locks for `make bench ARGS=clients`. ../src/clients/program.rs describes the input and the output."""

import asyncio
import json
import os
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from http.client import HTTPConnection
from time import perf_counter, sleep

import filelock
import redis
import redis.asyncio
from leasewarden import aio, lock

Times = list[tuple[float, float]]

store = sys.argv[1]
if store.startswith("redis:"):
    plain_redis, async_redis = redis.Redis.from_url(store), redis.asyncio.Redis.from_url(store)
connections: dict[str, HTTPConnection] = {}
held: set[str] = set()


def post(name: str, action: str) -> None:
    body = json.dumps({"instance": name}).encode()
    connections[name].request("POST", f"/v1/streams/{name}/{action}", body, {"Content-Type": "application/json"})
    reply = connections[name].getresponse()
    text = reply.read()
    if reply.status >= 300:
        raise RuntimeError(text)


@contextmanager
def bare(name: str) -> Iterator[None]:
    post(name, "acquire")
    yield
    post(name, "release")


LOCKS: dict[str, Callable[[str], AbstractContextManager[object]]] = {
    "lock": lock,
    "bare": bare,
    "redis-py": lambda name: plain_redis.lock(name),
    "filelock": lambda name: filelock.FileLock(f"{store}-{name}"),
}
ASYNC_LOCKS: dict[str, Callable[[str], AbstractAsyncContextManager[object]]] = {
    "aio.lock": aio.lock,
    "redis.asyncio": lambda name: async_redis.lock(name),
    "filelock.asyncio": lambda name: filelock.AsyncFileLock(f"{store}-{name}"),
}


def enter(name: str) -> None:
    if name in held:
        raise RuntimeError(f"two callers hold {name}")
    held.add(name)


def in_threads(side: str, seconds: float, names: list[str], is_shared: bool) -> Times:
    def caller(name: str) -> None:
        while (asked := perf_counter() - begun) < seconds:
            with LOCKS[side](name):
                enter(name)
                if is_shared:
                    sleep(0)
                held.remove(name)
            times.append((asked, perf_counter() - begun))

    # The server closes idle connections, so each turn gets new ones before it begins.
    for name in names if side == "bare" else []:
        connections[name] = HTTPConnection(os.environ["LEASEWARDEN_URL"].removeprefix("http://"))
        connections[name].connect()
    times: Times = []
    begun = perf_counter()
    list(threads.map(caller, names))
    while connections:
        connections.popitem()[1].close()
    return times


async def in_tasks(side: str, seconds: float, names: list[str], is_shared: bool) -> Times:
    async def caller(name: str) -> None:
        while (asked := perf_counter() - begun) < seconds:
            async with ASYNC_LOCKS[side](name):
                enter(name)
                if is_shared:
                    await asyncio.sleep(0)
                held.remove(name)
            times.append((asked, perf_counter() - begun))

    times: Times = []
    begun = perf_counter()
    await asyncio.gather(*map(caller, names))
    return times


with ThreadPoolExecutor(1000) as threads, asyncio.Runner() as loop:
    for line in sys.stdin:
        side, milliseconds, *names = line.split()
        turn = side, int(milliseconds) / 1000, names, len(set(names)) < len(names)
        print(json.dumps(in_threads(*turn) if side in LOCKS else loop.run(in_tasks(*turn))), flush=True)
