"""Leads, and forks a child that exits and a worker that stays until its input ends."""

import multiprocessing
import os
import sys
from concurrent.futures import ProcessPoolExecutor

from leasewarden import lead


def stay(input_copy: int) -> None:
    print("worker leads:", leadership.is_valid())
    os.read(input_copy, 1)
    os._exit(0)


with lead("orders", ttl=600) as leadership:
    if os.fork() == 0:
        sys.exit()
    os.wait()
    print("parent leads:", not leadership.lost.wait(1))
    ProcessPoolExecutor(1, multiprocessing.get_context("fork")).submit(stay, os.dup(0)).result()
