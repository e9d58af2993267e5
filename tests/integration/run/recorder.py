"""Writes the number of each signal that it gets into a file, until the file `end` exists.

It has a child that does the same, and waits for it, as a pre-fork server does. The files are `parent` and `child`. Their first line is
the process id.
"""

import os
import signal

signals = signal.valid_signals() - {signal.SIGCHLD}
signal.pthread_sigmask(signal.SIG_BLOCK, signals)
child = os.fork()
name = "parent" if child else "child"
with open(name, "w", buffering=1) as log:
    print(os.getpid(), file=log)
    while True:
        # A test that fails only removes its folder.
        ends = os.path.exists("end") or not os.path.exists(name)
        if received := signal.sigtimedwait(signals, 0.05):
            print(received.si_signo, file=log)
        elif ends:
            break
if child:
    os.wait()
