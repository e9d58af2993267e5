"""Copies the collection `orders` to `copies`, and keeps the copy up to date."""

import os
import signal
from threading import Event
from typing import Any

from leasewarden import Leadership, lead_until_shutdown
from leasewarden.change_stream import DeadLetters, Follower
from pymongo import MongoClient, timeout
from pymongo.errors import WriteError

# Without these options, one order with invalid text or an extreme date would fail each rebuild.
shop = MongoClient[Any](
    os.environ["MONGODB_URL"], unicode_decode_error_handler="replace", datetime_conversion="DATETIME_AUTO"
).get_default_database()


def rebuild(leadership: Leadership) -> None:
    shop.copies.delete_many({})
    for order in shop.orders.find():
        if not leadership.is_valid():
            return  # the next leader starts the rebuild again
        try:
            shop.copies.replace_one({"_id": order["_id"]}, order, upsert=True)
        except WriteError as error:
            print(f"left out {order['_id']}: {error}", flush=True)
        leadership.progress()


def copy(event: dict[str, Any]) -> None:
    """Copies the order as it is now. So it does no harm if an event comes twice, or late."""
    if "documentKey" not in event:
        return  # a drop or a rename
    key = {"_id": event["documentKey"]["_id"]}
    with timeout(30):
        if (order := shop.orders.find_one(key)) is None:
            shop.copies.delete_one(key)
        else:
            shop.copies.replace_one(key, order, upsert=True)


def work(leadership: Leadership) -> None:
    Follower(shop.orders, rebuild=rebuild, dead_letters=DeadLetters(shop)).run(leadership, copy)


if __name__ == "__main__":
    shutdown = Event()
    signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
    signal.signal(signal.SIGINT, lambda *_: shutdown.set())
    lead_until_shutdown("copies", work, watchdog=300, restart=True, shutdown=shutdown)
