"""Locks that you renew yourself."""

import time

from ._options import Seconds, check_name, milliseconds
from ._server import Request, parse_url

# The server answers within a minute, even if its store does not.
_TIMEOUT = 65


def acquire(stream: str, instance: str, ttl: Seconds = 15, *, url: str | None = None) -> tuple[int, float]:
    """Takes the lock. Returns the fencing token, and the `time.monotonic()` until which you hold the lock.

    Raises `LockError` if another instance holds the lock.
    """
    return _hold(url, stream, "acquire", instance, ttl)


def renew(stream: str, instance: str, ttl: Seconds = 15, *, url: str | None = None) -> tuple[int, float]:
    """Extends the lock. Call this every third of the TTL. Returns the same as `acquire`."""
    return _hold(url, stream, "renew", instance, ttl)


def release(stream: str, instance: str, *, url: str | None = None) -> None:
    """Frees the lock, if `instance` holds it."""
    check_name("stream", stream)
    check_name("instance", instance)
    Request(parse_url(url), stream, "release", {"instance": instance}).call(_TIMEOUT)


def _hold(url: str | None, stream: str, action: str, instance: str, ttl: Seconds) -> tuple[int, float]:
    check_name("stream", stream)
    check_name("instance", instance)
    claim = {"instance": instance, "ttl_ms": milliseconds("ttl", ttl)}
    sent = time.monotonic()  # count the time from before the request
    request = Request(parse_url(url), stream, action, claim)
    grant = request.parse(request.call(_TIMEOUT), "token", "valid_ms")
    return grant["token"], sent + grant["valid_ms"] / 1000
