"""Records each insert into a database in its collection `audit`, exactly once."""

import os
import signal
from contextlib import suppress
from threading import Event
from typing import Any

from leasewarden import Leadership, lead_until_shutdown
from leasewarden.change_stream import Follower, FollowError
from pymongo import MongoClient
from pymongo.client_session import ClientSession

shop = MongoClient[Any](os.environ["MONGODB_URL"]).get_default_database()
follower = Follower(shop, [{"$match": {"operationType": "insert", "ns.coll": {"$ne": "audit"}}}])


def handle(event: dict[str, Any], session: ClientSession) -> None:
    shop.audit.insert_one({"inserted": event["fullDocument"]}, session=session)


def work(leadership: Leadership) -> None:
    with suppress(FollowError):  # it is logged, and this replica competes again
        follower.run_in_transactions(leadership, handle)


shutdown = Event()
signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
lead_until_shutdown("audit", work, watchdog=300, shutdown=shutdown)
