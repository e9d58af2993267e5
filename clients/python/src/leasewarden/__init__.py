"""Leader election and locks, through `leasewarden serve`. For asyncio, see `leasewarden.aio`.

    with lead("orders") as leadership:  # waits until this process leads
        while leadership.is_valid():
            process_next_order(leadership.token)  # send the token with each write

Times are in seconds, or a `timedelta`.
`url` is the server's address, by default `LEASEWARDEN_URL` or http://127.0.0.1:7070.
"""

from ._endings import Cancelled
from ._leadership import Leadership, lead, lead_until_shutdown, lock, run_job
from ._locks import acquire, release, renew
from ._server import LockError

__all__ = [
    "Cancelled",
    "Leadership",
    "LockError",
    "acquire",
    "lead",
    "lead_until_shutdown",
    "lock",
    "release",
    "renew",
    "run_job",
]
