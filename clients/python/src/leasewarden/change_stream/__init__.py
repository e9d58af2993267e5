"""Follows a MongoDB change stream while this process leads, without losing an event.

    with lead("orders") as leadership:
        Follower(shop.orders).run(leadership, print)

The position is kept in MongoDB, in a checkpoint that a former leader cannot move. The next leader continues there,
whether it is written in Python or in Rust.
"""

try:
    import pymongo  # noqa: F401
except ModuleNotFoundError as error:
    _ADVICE = "Run `pip install pymongo`, or install leasewarden[mongodb]: pip install 'CLONE/clients/python[mongodb]'"
    raise ModuleNotFoundError(f"leasewarden.change_stream needs pymongo. {_ADVICE}", name=error.name) from error

from ._dead_letters import DeadLetters
from ._errors import FollowError
from ._failures import Failure, Retry, Skip, Stop
from ._follower import Follower

__all__ = ["DeadLetters", "Failure", "FollowError", "Follower", "Retry", "Skip", "Stop"]
