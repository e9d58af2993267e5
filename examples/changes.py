"""Prints each change of the collection `orders`, on one replica at a time."""

import logging
import os
import signal
from threading import Event
from typing import Any

from leasewarden import lead_until_shutdown
from leasewarden.change_stream import Follower
from pymongo import MongoClient

logging.basicConfig(level=logging.INFO, format="%(message)s")
shop = MongoClient[Any](os.environ["MONGODB_URL"]).get_default_database()
follower = Follower(shop.orders, full_document="updateLookup")


def show(event: dict[str, Any]) -> None:
    print(event["operationType"], event.get("fullDocument") or event.get("documentKey"), flush=True)


shutdown = Event()
signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
signal.signal(signal.SIGINT, lambda *_: shutdown.set())
lead_until_shutdown("changes", lambda leadership: follower.run(leadership, show), restart=True, shutdown=shutdown)
