"""Records each insert into a database in its collection `audit`, exactly once."""

import os
import signal
from threading import Event
from typing import Any

from leasewarden import Leadership, lead_until_shutdown
from leasewarden.change_stream import Follower
from pymongo import MongoClient, timeout
from pymongo.client_session import ClientSession

shop = MongoClient[Any](os.environ["MONGODB_URL"]).get_default_database()
inserts = [{"$match": {"operationType": "insert", "ns.coll": {"$ne": "audit"}}}]
follower = Follower(shop, inserts)


def handle(event: dict[str, Any], session: ClientSession | None = None) -> None:
    with timeout(30):
        shop.audit.insert_one({"inserted": event["fullDocument"]}, session=session)


def work(leadership: Leadership) -> None:
    follower.run_in_transactions(leadership, handle)


if __name__ == "__main__":
    shutdown = Event()
    signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
    signal.signal(signal.SIGINT, lambda *_: shutdown.set())
    lead_until_shutdown("audit", work, watchdog=300, restart=True, shutdown=shutdown)
