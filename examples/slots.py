"""Lets at most two callers work at a time. `docs/locks.md` shows this code."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from leasewarden import Leadership, LockError, lock


@contextmanager
def slot(name: str, count: int) -> Iterator[Leadership]:
    with ExitStack() as stack:
        while True:
            for number in range(count):
                try:
                    leadership = stack.enter_context(lock(f"{name}-{number}", wait=0))
                except LockError as error:
                    if error.code != "held":
                        raise
                else:
                    # Outside the `try`, so that your work's errors reach you.
                    yield leadership
                    return
            time.sleep(1)


if __name__ == "__main__":
    with slot("export", 2):
        print("exporting")
        time.sleep(3)
        print("done")
