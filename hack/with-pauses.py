#!/usr/bin/env python3
"""Runs a command, and stops it with all its descendants for 3 s in every 8, as if the machine stood still. Linux only.

    hack/with-pauses.py COMMAND...

No other process gets a signal, and a process that a test has stopped stays stopped. The exit code is the command's.
"""

import ctypes
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

RUN_SECONDS = 5
PAUSE_SECONDS = 3
PR_SET_CHILD_SUBREAPER = 36
STOP_SIGNALS = 1 << (signal.SIGSTOP - 1) | 1 << (signal.SIGTSTP - 1)


class Task(NamedTuple):
    """A process or a thread. Older ones sort first."""

    start_time: int
    pid: int
    parent: int
    state: str
    terminal: int


def tasks(folder: str) -> Iterator[Task]:
    """Reads the files that proc_pid_stat(5) describes. A task can end at any time."""
    with suppress(OSError):
        for name in filter(str.isdigit, os.listdir(folder)):
            with suppress(OSError):
                fields = Path(folder, name, "stat").read_bytes().rpartition(b")")[2].decode().split()
                state, parent, _, _, terminal = fields[:5]
                yield Task(int(fields[19]), int(name), int(parent), state, int(terminal))


def descendants() -> Iterator[Task]:
    """Oldest first, so that a test stops before the processes to which it may send signals."""
    family = {os.getpid()}
    for process in sorted(tasks("/proc")):
        if process.parent in family:
            family.add(process.pid)
            yield process


def thread_states(pid: int) -> set[str]:
    return {thread.state for thread in tasks(f"/proc/{pid}/task")}


def is_stopping(pid: int) -> bool:
    pending = int(Path(f"/proc/{pid}/status").read_bytes().partition(b"ShdPnd:")[2].split()[0], 16)
    return bool(pending & STOP_SIGNALS) or "T" in thread_states(pid)


def resume(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGCONT)


def stop(pid: int) -> None:
    os.kill(pid, signal.SIGSTOP)
    # A thread that waits for the disk stops only afterwards.
    deadline = time.monotonic() + 0.1
    while thread_states(pid) - set("TZX") and time.monotonic() < deadline:
        time.sleep(0.0005)


def pause() -> None:
    end = time.monotonic() + PAUSE_SECONDS
    own_terminal = next(tasks("/proc/self/task")).terminal
    seen: set[int] = set()
    # The stack resumes children first, so that a parent never finds its child stopped.
    with ExitStack() as stopped:
        # A process can start another one before it stops.
        while time.monotonic() < end and (new := [process for process in descendants() if process.pid not in seen]):
            for process in new:
                seen.add(process.pid)
                with suppress(FileNotFoundError, ProcessLookupError):
                    # On a terminal that a test has opened, SIGCONT would undo Ctrl-Z, which a real pause never does.
                    if process.terminal in (0, own_terminal) and not is_stopping(process.pid):
                        stopped.callback(resume, process.pid)
                        stop(process.pid)
        time.sleep(max(0, end - time.monotonic()))


def wait(command: int, seconds: float) -> int | None:
    """Returns the command's exit code if it ends in time. Meanwhile, this reaps the orphans, as init would."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == command:
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code
        if pid == 0:
            time.sleep(0.01)
    return None


def main() -> int:
    if len(sys.argv) < 2 or sys.platform != "linux":
        sys.exit(__doc__)
    # With this, a server whose parent has ended remains our descendant.
    if ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        sys.exit("with-pauses: the kernel refuses PR_SET_CHILD_SUBREAPER")
    try:
        command = subprocess.Popen(sys.argv[1:])
    except OSError as error:
        sys.exit(f"with-pauses: {error}")
    # If this script ended during a pause, the processes would stay stopped. The terminal signals the command too.
    for ignored in (signal.SIGINT, signal.SIGQUIT):
        signal.signal(ignored, signal.SIG_IGN)
    for forwarded in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(forwarded, lambda number, _: os.kill(command.pid, number))
    while (code := wait(command.pid, RUN_SECONDS)) is None:
        pause()
    return code


if __name__ == "__main__":
    sys.exit(main())
