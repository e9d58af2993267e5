"""Requests to the server. They use no proxy and follow no redirect, so only the server sees the bearer token."""

import json
import os
import re
import socket
from contextlib import closing, suppress
from functools import lru_cache
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

from ._clock import monotonic
from ._endings import ignoring
from ._pool import pool_of

Json = dict[str, Any]

# The caller waits this long for a reply itself. Then a thread takes over, so that the caller notices a shutdown.
BRIEF = 0.1

_URL = re.compile(r"(?:(https?)://)?([\w.-]+|\[[\da-f:.]+\])(?::(\d{1,5}))?(/[\w.~%/-]*)?", re.ASCII | re.IGNORECASE)


class LockError(Exception):
    """Why a request failed. `code` is "held", "not-held", "expired", "unknown" or another one."""

    def __init__(self, problem: Json) -> None:
        super().__init__(problem["detail"])
        self.code: str = problem["code"]
        self.status: int = problem["status"]

    def __reduce__(self) -> tuple[type[LockError], tuple[Json]]:
        # A process pool hangs if it cannot unpickle the error of a worker.
        return type(self), ({"detail": str(self), "code": self.code, "status": self.status},)


class Address(NamedTuple):
    url: str
    kind: type[HTTPConnection]
    host_and_port: str
    path: str
    # The same string for the usual spellings of one server's address.
    normal: str


def parse_url(url: str | None) -> Address:
    if url is None:
        url = os.environ.get("LEASEWARDEN_URL") or "http://127.0.0.1:7070"
    if not isinstance(url, str):
        raise TypeError(f"url must be a string, but is of type {type(url).__name__}")
    return _parse(url)


@lru_cache
def _parse(url: str) -> Address:
    parts = _URL.fullmatch(url.strip())
    if not parts or int(parts[3] or 0) > 65535:
        raise ValueError("the server's address (LEASEWARDEN_URL) must look like http://127.0.0.1:7070")
    scheme, host, port, path = parts.groups("")
    kind = HTTPSConnection if scheme.lower() == "https" else HTTPConnection
    port, path = port or str(kind.default_port), path.rstrip("/")
    normal_host = "127.0.0.1" if host.lower() == "localhost" else host.lower()
    return Address(parts[0], kind, f"{host}:{port}", path, f"{normal_host}:{port}{path}")


class Request:
    """One request to `leasewarden serve`, with the bearer token as it is now. `read` or `close` ends it."""

    def __init__(
        self, address: Address, stream: str, action: str, body: Json, headers: dict[str, str] | None = None
    ) -> None:
        self._address = address
        self.url = address.url
        self._path = f"{address.path}/v1/streams/{quote(stream, safe='')}/{action}"
        self._body = json.dumps(body).encode()
        self._headers = {"Content-Type": "application/json", **(headers or {})}
        if file := os.environ.get("LEASEWARDEN_TOKEN_FILE"):
            # Editors on Windows begin a file with a byte order mark.
            token = Path(file).read_text(encoding="utf-8-sig", errors="replace").strip()
            if not re.fullmatch("[ -~]+", token):
                raise ValueError(f"the token file {file} must have one line of ASCII text")
            self._headers["Authorization"] = f"Bearer {token}"
        self._pool = pool_of(self.url)
        self._connection: HTTPConnection | None = None
        self._reply: HTTPResponse | None = None
        self._is_aborted = False
        # The connection forgets its socket if the server will close it after this reply.
        self.socket: socket.socket | None = None
        self.sent_at = self._opened = 0.0

    def send_on_kept_connection(self) -> bool:
        """Sends the request, unless that would have to wait for a new connection."""
        if not self._connection and (kept := self._pool.take()):
            with ignoring(OSError):
                connection, self._opened = kept
                self._send(connection, BRIEF)
                return True
            self.close()
        return self._connection is not None

    def peek(self, limit: float) -> bytes:
        """Waits for the reply, and returns the part that has arrived. With TLS, that is not plain text."""
        with ignoring(OSError):
            if self.socket:
                self.set_limit(limit)
                return socket.socket.recv(self.socket, 4096, socket.MSG_PEEK)
        return b""

    def reply(self, limit: float) -> HTTPResponse:
        """Sends the request if that is still to do, and waits for the head of its reply."""
        deadline = monotonic() + limit
        if self.send_on_kept_connection():
            try:
                return self.reply_within(limit)
            except (OSError, HTTPException, LockError) as error:
                if not _is_stale(error):
                    raise
            self.close()
            self._pool.clear()
        connection = self._address.kind(self._address.host_and_port, timeout=max(deadline - monotonic(), 0.001))
        self._opened = monotonic()
        connection.connect()
        self._send(connection, deadline - monotonic())
        return self.reply_within(deadline - monotonic())

    def reply_within(self, limit: float) -> HTTPResponse:
        assert self._connection
        self.set_limit(limit)
        reply = self._reply = self._connection.getresponse()
        if reply.status >= 300:
            raise LockError(self.parse(reply.read(), "status", "code", "detail", status=reply.status))
        return reply

    def read(self) -> bytes:
        """Reads the rest of the reply, and keeps the connection for another request."""
        assert self._reply and self._connection
        text = self._reply.read()
        connection, self._connection, self.socket = self._connection, None, None
        self._pool.keep(connection, self._opened)
        return text

    def call(self, limit: float) -> bytes:
        with closing(self):
            try:
                self.reply(limit)
            except LockError as error:
                # A caller may try a busy lock again and again.
                if error.code == "held":
                    self.read()
                raise
            return self.read()

    def set_limit(self, seconds: float) -> None:
        """For each later step on the connection."""
        # Setting it is a system call, at which other threads take their turn.
        if self.socket and self.socket.gettimeout() != seconds:
            self.socket.settimeout(max(seconds, 0.001))

    def abort(self) -> None:
        """Ends the connection while another thread may use it. That thread then closes it."""
        self._is_aborted = True
        with suppress(OSError):
            if connection := self.socket:
                # The method of SSLSocket would switch off TLS while the thread may still send.
                socket.socket.shutdown(connection, socket.SHUT_RDWR)

    def close(self) -> None:
        for part in self._reply, self._connection:
            if part:
                part.close()
        self._reply = self._connection = self.socket = None

    def _send(self, connection: HTTPConnection, limit: float) -> None:
        self._connection, self.socket, self.sent_at = connection, connection.sock, monotonic()
        if self._is_aborted:
            raise ConnectionAbortedError
        self.set_limit(limit)
        connection.request("POST", self._path, self._body, self._headers)

    def parse(self, text: bytes, *fields: str, status: int = 200) -> Json:
        """Reads an object with these fields. Anything else comes from a gateway, or from a wrong port."""
        with suppress(ValueError):
            value = json.loads(text)
            if isinstance(value, dict) and all(field in value for field in fields):
                return value
        detail = f"{self.url} does not answer like `leasewarden serve` (status {status}). Check LEASEWARDEN_URL"
        raise LockError({"status": status, "code": "unknown", "detail": detail})


def _is_stale(error: Exception) -> bool:
    """Whether a new connection may do better: the server has restarted, or its Service has another one by now."""
    if isinstance(error, LockError):
        return error.status == 421 or error.code == "stopping"
    return not isinstance(error, TimeoutError)
