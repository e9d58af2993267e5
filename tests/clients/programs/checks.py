"""What promises.py, promises_asyncio.py and locks.py share."""

import asyncio
import logging
import os
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from typing import Any

URL = os.environ["LEASEWARDEN_URL"]
SHUT_DOWN = "failed interrupted by a shutdown"
said: list[str] = []


class Panic(BaseException):
    """Like `pyo3_runtime.PanicException`."""


class Collector(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        said.append(record.getMessage())


def ask(stream: str, action: str) -> str:
    """See stub.py."""
    with closing(HTTPConnection(URL.removeprefix("http://"))) as connection:
        connection.request("GET", f"/{stream}/{action}")
        return connection.getresponse().read().decode()


def has_outcomes(stream: str, *outcomes: str) -> None:
    """They may arrive after the call has ended, and so in any order."""
    end = time.monotonic() + 30
    while (sent := ask(stream, "outcomes")).count(",") < len(outcomes) and time.monotonic() < end:
        time.sleep(0.02)
    assert sorted(sent.split(",")[:-1]) == sorted(outcomes), (stream, sent)


def logged(text: str, times: int = 1) -> None:
    assert sum(text in line for line in said) == times, (text, said)


@contextmanager
def raises(kind: type[BaseException], text: str = "") -> Iterator[None]:
    try:
        yield
    except kind as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"no {kind.__name__}")


def promise(check: Callable[[str], Any]) -> None:
    """Runs the function at once, with its name as the stream."""
    said.clear()
    if asyncio.iscoroutine(result := check(check.__name__)):
        asyncio.run(result)
    print("kept:", check.__name__)


logging.getLogger("leasewarden").addHandler(Collector())
