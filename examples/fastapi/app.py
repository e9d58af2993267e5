import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from apscheduler.schedulers.background import BackgroundScheduler
from fastapi import FastAPI
from leasewarden import Leadership, aio, run_job


def write(file: str, token: int) -> None:
    """Stands for your database. Send the fencing token with each write."""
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
    scheduler = BackgroundScheduler()
    scheduler.add_job(lambda: run_job("report", send_report, min_hold=3), "cron", second="*/5", name="report")
    async with aio.lead_in_background("orders", process_orders, watchdog=60):
        scheduler.start()
        yield
        await asyncio.to_thread(scheduler.shutdown)  # waits for a job that runs


app = FastAPI(lifespan=lifespan)


@app.get("/")
def home() -> str:
    return "each replica answers"
