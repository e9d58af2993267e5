"""The program that ../client.rs describes, with threads."""

import signal
import sys
import time
from pathlib import Path
from threading import Event

from leasewarden import Leadership, LockError, acquire, lead, lead_until_shutdown, release, renew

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


if mode == "once":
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
