"""The program that ../table/mix/pod.rs describes, with threads."""

import math
import os
import signal
import sys
import time
from pathlib import Path
from threading import Event, Thread

from leasewarden import Cancelled, Leadership, LockError, lead_until_shutdown, lock, run_job

pod, ttl = os.environ["POD_NAME"], int(sys.argv[3]) / 1000
shutdown = Event()
signal.signal(signal.SIGTERM, lambda *_: shutdown.set())


def compete(journal: Path) -> None:
    stream, token = journal.name, 0

    def note(word: str) -> None:
        with journal.open("a") as file:
            file.write(f"{token} {pod} {word}\n")

    def work(leadership: Leadership) -> None:
        nonlocal token
        token, steps, is_asked = leadership.token, math.inf if "service" in stream else 3, False
        note("begins")
        while steps:
            time.sleep(0.5)
            is_asked = "blind" not in stream and not leadership.is_valid()
            note("lingers" if is_asked else "works")
            if journal.with_name(pod).exists():
                steps = 0 if is_asked else steps - 1
        note("loses" if not leadership.remaining() else "quits" if is_asked else "finishes")

    if "service" in stream:
        lead_until_shutdown(stream, work, ttl, shutdown=shutdown)
    while not token and not shutdown.is_set():
        try:
            if "job" in stream:
                note("returns" if run_job(stream, work, ttl=ttl, min_hold=600, shutdown=shutdown) else "skips")
            else:
                with lock(stream, ttl, shutdown=shutdown) as leadership:
                    work(leadership)
                note("returns")
        except LockError as error:
            note(error.code)
        except Cancelled:
            return
        time.sleep(2)


threads = [Thread(target=compete, args=[Path(journal)]) for journal in sys.argv[2].split(":")]
for thread in threads:
    thread.start()
# A signal that another thread has received would not end a wait without a limit.
while any(thread.is_alive() for thread in threads) or not shutdown.is_set():
    time.sleep(0.2)
print("done")
