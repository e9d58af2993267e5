import os
import threading
import time

from gunicorn.workers.base import Worker
from leasewarden import Leadership, lead_until_shutdown


def process_orders(leadership: Leadership) -> None:
    while leadership.is_valid():
        print(f"token {leadership.token} process {os.getpid()}", flush=True)
        leadership.progress()
        time.sleep(1)


def post_worker_init(worker: Worker) -> None:
    def lead() -> None:
        lead_until_shutdown("orders", process_orders, watchdog=60, restart=True, shutdown=worker.stop_leading)

    worker.stop_leading = threading.Event()
    worker.leader_thread = threading.Thread(target=lead)
    worker.leader_thread.start()


def worker_exit(server: object, worker: Worker) -> None:
    if hasattr(worker, "leader_thread"):  # the app may have failed to load
        worker.stop_leading.set()
        worker.leader_thread.join()
