"""Checks the arguments of a call before anything waits. Otherwise a standby would hide a mistake until it leads."""

import inspect
import logging
import math
import weakref
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from functools import lru_cache
from numbers import Real
from typing import Literal

from ._server import Json, parse_url

Seconds = float | timedelta

_log = logging.getLogger("leasewarden")


@lru_cache(maxsize=256)
def warn_once(text: str) -> None:
    """A job would repeat its warning with each run."""
    _log.warning("%s", text)


def milliseconds(name: str, value: object) -> int:
    if isinstance(value, timedelta):
        seconds = value.total_seconds()
    elif isinstance(value, Real | Decimal) and not isinstance(value, bool):
        seconds = float(value)
    else:
        raise TypeError(f"{name} must be a number of seconds, or a timedelta, but is {value!r}")
    if not 0 <= seconds < math.inf:
        raise ValueError(f"{name} must be finite, and not negative, but is {value!r}")
    # Few people mean 15,000 seconds, but many mean 3,600 or 86,400.
    if seconds >= 1000 and seconds % 500 == 0 and not isinstance(value, timedelta):
        warn_once(
            f"{name}={value} is in seconds, and means {timedelta(seconds=min(seconds, 1e13))}. "
            f"Did you mean {name}={seconds / 1000:g}? If not, pass a timedelta"
        )
    return round(seconds * 1000)


def check_name(name: str, value: object) -> None:
    if callable(value):
        raise TypeError(f'{name} must be a string, but is {value!r}. A decorator needs one, as in @lock("name")')
    if not isinstance(value, str):
        raise TypeError(f"{name} must be a string, but is {value!r}")


class Options:
    """The checked arguments of one call that leads."""

    def __init__(
        self,
        stream: str,
        ttl: Seconds,
        *,
        watchdog: Seconds | None = None,
        wait: Seconds | None = None,
        min_hold: Seconds = 0,
        shutdown: object = None,
        url: str | None = None,
        kind: Literal["job", "lock"] | None = None,
    ) -> None:
        check_name("stream", stream)
        if not stream:
            raise ValueError("stream must not be empty")
        if shutdown is not None and not hasattr(shutdown, "is_set"):
            raise TypeError(f"shutdown must be an Event, but is {shutdown!r}")
        parse_url(url)
        self.stream, self.url = stream, url
        # None for a service.
        self.kind = kind
        self.is_entered = False
        self.wait = None if wait is None else milliseconds("wait", wait) / 1000
        self.body: Json = {}
        if watchdog is not None:
            self.body["watchdog_ms"] = milliseconds("watchdog", watchdog)
            if self.body["watchdog_ms"] < 100:
                raise ValueError(f"watchdog must be at least 0.1 seconds, or None, but is {watchdog!r}")
        if min_hold_ms := milliseconds("min_hold", min_hold):
            self.body["min_hold_ms"] = min_hold_ms
        self.min_hold = min_hold_ms / 1000
        self.body["ttl_ms"] = milliseconds("ttl", ttl)
        self.ttl: float = self.body["ttl_ms"] / 1000
        if not self.ttl:
            raise ValueError(f"ttl must be more than zero, but is {ttl!r}")


def must_enter[Manager](manager: Manager, options: Options, keyword: str) -> Manager:
    """Warns if the context manager is dropped unused. The program would otherwise go on as if it led."""

    def check() -> None:
        if not options.is_entered:
            warn_once(f"this process does not compete for {options.stream!r}, because the call needs `{keyword}`")

    weakref.finalize(manager, check).atexit = False
    return manager


def check_work(work: Callable[..., object]) -> None:
    if not callable(work):
        raise TypeError(f"work must be a function, but is {work!r}. Pass it without calling it")
    if inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work):
        raise TypeError("work must not be a generator, because that would never run. Remove its `yield`")
    try:
        with suppress(ValueError):  # some built-in functions have no signature
            inspect.signature(work, follow_wrapped=False).bind(None)
    except TypeError as error:
        raise TypeError(f"work must take one argument, the leadership: {error}") from None
