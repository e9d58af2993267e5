"""Follows a collection in `PARTS` parts, each in a thread. `docs/change-stream-parts.md` shows this code."""

import logging
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any

from leasewarden import lead_until_shutdown
from leasewarden.change_stream import Follower
from pymongo import MongoClient

logging.basicConfig(level=logging.INFO, format="%(message)s")
shop = MongoClient[Any](os.environ["MONGODB_URL"]).get_default_database()
parts = int(os.environ["PARTS"])
prefix = os.environ.get("STREAM_PREFIX", "orders")
old_streams = os.environ["OLD_STREAMS"].split()


def follow(part: int) -> None:
    def show(event: dict[str, Any]) -> None:
        order = event.get("fullDocument") or event.get("documentKey")
        logging.info("part %d: %s %s", part, event["operationType"], order)

    # Only `_id` is hashed, because a shard key can change. Without `$abs`, no part would match a negative remainder.
    remainder = {"$abs": {"$mod": [{"$toHashedIndexKey": "$documentKey._id"}, parts]}}
    only = {"$match": {"$expr": {"$eq": [remainder, part]}}}
    stream = f"{prefix}-{part}-of-{parts}"
    try:
        follower = Follower(shop.orders, [only], continues=old_streams, full_document="updateLookup")
        lead_until_shutdown(stream, lambda leadership: follower.run(leadership, show), restart=True, shutdown=shutdown)
    finally:
        shutdown.set()  # end the program, so that it never runs without one of its parts


shutdown = Event()
signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
signal.signal(signal.SIGINT, lambda *_: shutdown.set())
with ThreadPoolExecutor(parts) as threads:
    results = threads.map(follow, range(parts))
    while not shutdown.is_set():
        time.sleep(0.5)  # a wait without a limit can miss a signal
    list(results)  # raises the error of a part
