"""The consumer in Python. It does the same as `consumer.rs`, which explains the settings."""

import itertools
import json
import logging
import os
import signal
import sys
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from threading import Event
from typing import Any

from bson import Timestamp
from leasewarden import Leadership, lead
from leasewarden.change_stream import DeadLetters, Failure, Follower, FollowError, Retry, Skip, Stop
from pymongo import MongoClient
from pymongo.client_session import ClientSession
from pymongo.database import Database
from pymongo.errors import DuplicateKeyError
from pymongo.server_api import ServerApi

STREAM = "audit"
DECISIONS: dict[str, Retry | Skip | Stop] = {"retry": Retry(0.1), "wait": Retry(3600), "skip": Skip(), "stop": Stop()}


class Panic(BaseException):
    """As `pyo3_runtime.PanicException`."""


def connect(url: str) -> Database[dict[str, Any]]:
    api = ServerApi("1", strict=True) if settings.get("strict") else None
    return MongoClient[dict[str, Any]](url, server_api=api).get_default_database()


settings = json.loads(os.environ["SETTINGS"])
shop = connect(settings["url"])
home = connect(settings["checkpoint_url"]) if "checkpoint_url" in settings else shop
records = home.client[f"{home.name}-records"]
calls = itertools.count(1)
pool = ThreadPoolExecutor()


def accept(event: Mapping[str, Any], session: ClientSession | None = None) -> None:
    order = event["documentKey"]["_id"] if "documentKey" in event else 0
    if order == settings.get("refuse") or ("fail_every" in settings and next(calls) % settings["fail_every"] == 0):
        if "deletes_letter" in settings:
            home["_leasewarden_dead_letters"].delete_one({"documentKey._id": settings["deletes_letter"]})
        time.sleep(settings.get("slow", 0))
        raise (Panic if settings.get("panics") else ValueError)(f"refused by process {os.getpid()}")
    if order == settings.get("hang"):
        Event().wait()
    if "updateDescription" in event:
        records.updates.insert_one(event["updateDescription"]["updatedFields"], session=session)
    inserted = records.handler.insert_one({"order": order, "document": event.get("fullDocument")}, session=session)
    if order == settings.get("duplicate"):
        with suppress(DuplicateKeyError):
            records.handler.insert_one({"_id": inserted.inserted_id}, session=session)
        if settings.get("writes_again"):
            records.handler.insert_one({}, session=session)


def handle(event: Mapping[str, Any], session: ClientSession | None = None) -> object:
    match settings.get("returns"):
        case "future":
            return pool.submit(accept, event, session)
        case "futures":
            return [pool.submit(int), pool.submit(accept, event, session)]
    accept(event, session)
    return None


def decide(failure: Failure) -> Retry | Skip | Stop:
    time.sleep(settings.get("slow", 0))
    step = settings["hook"][: failure.attempt][-1]
    if step == "panic":
        raise Panic("undecided")
    if step == "store":
        DeadLetters(home).store(failure)
        return Skip()
    record = {name: getattr(failure, name) for name in ("stream", "attempt", "key", "position", "complete")}
    records.hook.insert_one(record | {"error": str(failure.error), "event": bytes(failure.event.raw[:10_000])})
    return Retry(settings["watchdog"] + 1) if step == "outwait" else DECISIONS[step]


def rebuild(leadership: Leadership) -> None:
    records.rebuild.insert_one({"checkpoint": home["_leasewarden_checkpoints"].find_one()})
    if settings["rebuild"] == "hang":
        Event().wait()
    if settings["rebuild"] == "panic":
        raise Panic("not rebuilt")
    if settings["rebuild"] == "give-up":
        leadership.stopping.wait()


def main() -> str:
    if settings.get("replay"):
        return f"{DeadLetters(home).replay(STREAM, handle)} left"
    follower = Follower(
        shop if settings.get("database") else shop[settings.get("collection", "orders")],
        settings.get("pipeline", ()),
        checkpoint_in=home if "checkpoint_url" in settings else None,
        continues=settings.get("continues", ()),
        on_failure=decide if "hook" in settings else None,
        dead_letters=DeadLetters(home) if settings.get("dead_letters") else None,
        rebuild=rebuild if "rebuild" in settings else None,
        rebuild_when_lost=settings.get("rebuild_when_lost", False),
        start_at_operation_time=Timestamp(settings["since"], 0) if "since" in settings else None,
        **{name: value for name, value in settings.items() if name.startswith("full_document")},
    )
    shutdown = Event()
    signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
    stream = settings.get("stream", STREAM)

    def handle_until_stop(event: Mapping[str, Any]) -> object:
        result = handle(event)
        if "until_stop" in settings and event["documentKey"]["_id"] == settings["until_stop"]:
            leadership.stopping.wait()
        return result

    print("competing", file=sys.stderr, flush=True)
    with lead(stream, ttl=settings.get("ttl", 600), watchdog=settings.get("watchdog"), shutdown=shutdown) as leadership:
        if settings["transactions"]:
            follower.run_in_transactions(leadership, handle)
        else:
            follower.run(leadership, handle_until_stop)
    return "stopped"


logging.basicConfig(level=logging.INFO)
try:
    print("outcome:", main(), file=sys.stderr)
except FollowError as error:
    sys.exit(f"outcome: {error}")
