import asyncio
import os
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from apscheduler.schedulers.background import BackgroundScheduler
from fastapi import FastAPI
from leasewarden import Leadership, aio, run_job


def write(file: str, token: int) -> None:
    """Stands in for your database. Send the fencing token with each write."""
    with open(file, "a") as log:
        log.write(f"token {token} process {os.getpid()}\n")


async def process_orders(leadership: aio.Leadership) -> None:
    while leadership.is_valid():
        await asyncio.to_thread(write, "orders.log", leadership.token)
        leadership.progress()
        await asyncio.sleep(0.5)


def send_report(leadership: Leadership) -> None:
    write("reports.log", leadership.token)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    scheduler, shutdown = BackgroundScheduler(), threading.Event()
    scheduler.add_job(run_job, "cron", ["report", send_report], {"min_hold": 3, "shutdown": shutdown}, second="*/5")
    async with aio.lead_in_background("orders", process_orders, watchdog=60):
        scheduler.start()
        yield
        shutdown.set()  # asks a job that runs to stop
    await asyncio.to_thread(scheduler.shutdown)  # and waits for it


app = FastAPI(lifespan=lifespan)


@app.get("/")
def home() -> str:
    return "each replica answers"
