"""The program that ../client.rs describes, with threads."""

import os
import signal
import sys
import time
from pathlib import Path
from threading import Event

from leasewarden import Leadership, LockError, acquire, lead, lead_until_shutdown, release, renew, run_job

mode, stream, ttl = sys.argv[1], sys.argv[2], int(sys.argv[3]) / 1000
shutdown = Event()
signal.signal(signal.SIGTERM, lambda *_: shutdown.set())


def work(leadership: Leadership) -> None:
    print("leads", leadership.token)
    if Path("fail").exists():
        raise RuntimeError("the work has failed")
    leadership.stopping.wait()
    assert not leadership.is_valid()
    while not Path("finish").exists() and not leadership.lost.wait(0.1):
        print("finishing")
    print("finished" if leadership.remaining() else "lost")


def watched(leadership: Leadership) -> None:
    print("leads", leadership.token, time.monotonic())
    while leadership.is_valid():
        if Path("hang").exists():
            Path("hang").unlink()
            leadership.lost.wait()
            return
        leadership.progress()
        print("works", time.monotonic() + leadership.remaining())
        time.sleep(1)


def returns(leadership: Leadership) -> None:
    if leadership.is_valid():
        print("leads", leadership.token)


def scheduled(leadership: Leadership) -> None:
    print("leads", leadership.token)
    if line == "fail\n":
        raise KeyError("a secret")


if mode in ("job", "raises", "complains"):
    with lead(stream, ttl) as leadership:
        if mode == "raises":
            raise KeyError("a secret")
        if mode == "complains":
            leadership.fail('"disk"\tis full \udc80' + "€" * 350_000)
elif mode == "watched":
    lead_until_shutdown(stream, watched, ttl, watchdog=int(os.environ["WATCHDOG_MS"]) / 1000, shutdown=shutdown)
elif mode == "limited":
    try:
        with lead(stream, ttl, wait=int(os.environ["WAIT_MS"]) / 1000) as leadership:
            while leadership.is_valid() and not Path("finish").exists():
                print("works")
                time.sleep(0.1)
    except LockError as error:
        print("refused", error.code, error)
elif mode == "scheduled":
    while line := sys.stdin.readline():
        try:
            ran = run_job(stream, scheduled, ttl=ttl, min_hold=int(os.environ["MIN_HOLD_MS"]) / 1000)
            print("job ran" if ran else "job skipped")
        except LockError as error:
            print("job refused", error.code, error)
        except KeyError:
            print("job failed")
elif mode == "returns":
    lead_until_shutdown(stream, returns, ttl, shutdown=shutdown)
elif mode == "once":
    with lead(stream, ttl) as leadership:
        assert leadership.is_valid()
        work(leadership)
elif mode == "again":
    lead_until_shutdown(stream, work, ttl, shutdown=shutdown)
else:
    token, until = acquire(stream, stream, ttl)
    assert renew(stream, stream, ttl)[0] == token and until > time.monotonic()
    try:
        acquire(stream, "other")
    except LockError as error:
        print(error.code)
    release(stream, stream)
    assert acquire(stream, stream + "2", ttl)[0] > token
print("done")
