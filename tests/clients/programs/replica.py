"""The program that ../table/replica.rs describes, with threads."""

import os
import signal
import socket
import sys
import time
import traceback
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import Any

from leasewarden import Leadership, LockError, lead_until_shutdown, run_job

mode, stream, ttl = sys.argv[1], sys.argv[2], int(sys.argv[3]) / 1000
manner, watchdog = os.environ["MANNER"], int(os.environ["WATCHDOG_MS"] or 0) / 1000 or None
finish = Path("finish")
shutdown = Event()
signal.signal(signal.SIGTERM, lambda *_: shutdown.set())


def note(leadership: Leadership, text: str) -> None:
    with open(os.environ["JOURNAL"], "a") as journal:
        journal.write(f"{leadership.token} {os.environ['POD_NAME']} {text}\n")


def poll(leadership: Leadership) -> None:
    while leadership.is_valid() and not finish.exists():
        note(leadership, "works")
        leadership.progress()
        time.sleep(0.5)
    if manner == "raises":
        raise KeyError("the work has broken")


def wait(leadership: Leadership) -> None:
    def interrupt() -> None:
        leadership.stopping.wait()
        with suppress(OSError):
            source.shutdown(socket.SHUT_RD)

    with socket.create_connection(("127.0.0.1", int(os.environ["INPUT"]))) as source:
        Thread(target=interrupt, daemon=True).start()
        while source.recv(100) and not finish.exists():
            note(leadership, "works")
            leadership.progress()


def follow(leadership: Leadership) -> None:
    def handle(event: dict[str, Any]) -> None:
        note(leadership, f"gets {event['documentKey']['_id']}")
        if manner == "raises":
            poll(leadership)
        note(leadership, f"works {event['documentKey']['_id']}")

    with suppress(FollowError):
        follower.run(leadership, handle)


def work(leadership: Leadership) -> None:
    global manner
    note(leadership, "begins")
    try:
        (follow if mode == "follower" else wait if manner == "waits" else poll)(leadership)
    finally:
        manner = manner.replace("raises", "polls")
        finish.unlink(missing_ok=True)
        note(leadership, "loses" if leadership.lost.wait(1) else "ends")


if mode == "follower":
    from leasewarden.change_stream import Follower, FollowError
    from pymongo import MongoClient

    follower = Follower(MongoClient[Any](os.environ["INPUT"]).get_default_database().orders)

input("ready\n")
if mode != "job":
    lead_until_shutdown(stream, work, ttl, watchdog=watchdog, restart=True, shutdown=shutdown)
min_hold = int(os.environ["MIN_HOLD_MS"]) / 1000
while not shutdown.is_set():
    try:
        run_job(stream, work, ttl=ttl, min_hold=min_hold, watchdog=watchdog, shutdown=shutdown)
    except LockError as error:
        print("job interrupted:" if error.code == "interrupted" else "job refused:", error, file=sys.stderr)
    except KeyError:
        traceback.print_exc()
    time.sleep(3)
print("done")
