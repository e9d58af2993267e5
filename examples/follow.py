"""Records each insert into a database in its collection `audit`, exactly once."""

import logging
import os
import signal
import sys
import time
from collections.abc import Mapping
from functools import partial
from threading import Event
from typing import Any

from leasewarden import Leadership, lead_until_shutdown
from pymongo import MongoClient
from pymongo.client_session import ClientSession
from pymongo.errors import DuplicateKeyError, ExecutionTimeout, OperationFailure, PyMongoError

Document = Mapping[str, Any]

STREAM = "audit"
IGNORED = ["audit", "_leasewarden_checkpoints", "_leasewarden_tokens", "_fw_locks"]
PIPELINE = [{"$match": {"operationType": "insert", "ns.coll": {"$nin": IGNORED}}}]
IDLE_SAVE_SECONDS = 10
WATCHDOG_SECONDS = 300  # `with_transaction` tries again for two minutes
HISTORY_LOST = 286

client: MongoClient[Document] = MongoClient(os.environ["MONGODB_URL"], w="majority", readPreference="primary")
shop = client.get_default_database()
checkpoints = shop["_leasewarden_checkpoints"]


def handle(event: Document, session: ClientSession) -> None:
    """Your work. Pass the session to each write."""
    shop.audit.insert_one({"inserted": event["fullDocument"]}, session=session)


class Checkpoint:
    def __init__(self, token: int, session: ClientSession) -> None:
        self.session = session
        self.fence = {"_id": STREAM, "token": token, "session": session.session_id}
        self.saved_at = time.monotonic()

    def claim(self) -> Document | None:
        """Shuts out all former leaders, and returns their position."""
        not_newer = {"_id": STREAM, "token": {"$lte": self.fence["token"]}}
        update = {"$set": self.fence, "$currentDate": {"time": True}}
        while True:
            try:
                stored = checkpoints.find_one_and_update(not_newer, update, upsert=True, maxTimeMS=2000)
                return stored.get("resumeToken") if stored else None
            except DuplicateKeyError:
                raise PyMongoError("the checkpoint has a higher fencing token") from None
            except ExecutionTimeout:  # a former leader has left its transaction open
                if stored := checkpoints.find_one({**not_newer, "session": {"$exists": True}}):
                    client.admin.command("killSessions", [stored["session"]])

    def save(self, position: Document | None) -> None:
        update = {"$set": {"resumeToken": position}, "$currentDate": {"time": True}}
        if not checkpoints.update_one(self.fence, update, session=self.session).matched_count:
            raise PyMongoError("another follower has claimed the checkpoint, or it was deleted")
        self.saved_at = time.monotonic()


def follow(leadership: Leadership, checkpoint: Checkpoint) -> None:
    def transaction(event: Document, session: ClientSession) -> None:
        checkpoint.save(event["_id"])  # first, so that a former leader never gets to the handler
        handle(event, session)

    position = checkpoint.claim()
    if position is None:
        with shop.watch(PIPELINE, batch_size=0) as events:  # an empty batch tells the current position
            position = events.resume_token
        checkpoint.save(position)
        logging.warning("%s had no checkpoint, so earlier events are not handled", STREAM)
    with shop.watch(PIPELINE, start_after=position) as events:
        while True:
            event = events.try_next()  # waits for a second at most
            if not leadership.is_valid():  # after the wait, because it may have been lost meanwhile
                return
            leadership.progress()  # also on a quiet stream
            if event and event["operationType"] != "invalidate":
                checkpoint.session.with_transaction(partial(transaction, event))
            elif event or not events.alive:
                sys.exit(f"the source was dropped or renamed. To go on, set `resumeToken` to {events.resume_token}")
            elif time.monotonic() - checkpoint.saved_at >= IDLE_SAVE_SECONDS:
                checkpoint.save(events.resume_token)


def work(leadership: Leadership) -> None:
    try:
        with client.start_session() as session:
            follow(leadership, Checkpoint(leadership.token, session))
    except PyMongoError as error:
        if isinstance(error, OperationFailure) and error.code == HISTORY_LOST:
            sys.exit("the checkpoint has left the oplog, so events are lost. To go on from now, unset `resumeToken`")
        logging.error("%s", error)  # the next leader continues at the checkpoint
        leadership.fail(type(error).__name__)  # its text may have your data


if __name__ == "__main__":
    shutdown = Event()
    signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
    lead_until_shutdown(STREAM, work, watchdog=WATCHDOG_SECONDS, shutdown=shutdown)
