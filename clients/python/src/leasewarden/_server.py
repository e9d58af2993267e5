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
    host: str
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
    path = path.rstrip("/")
    normal_host = "127.0.0.1" if host.lower() == "localhost" else host.lower()
    normal = f"{normal_host}:{port or kind.default_port}{path}"
    return Address(parts[0], kind, f"{host}:{port}" if port else host, path, normal)


class Request:
    """One request to `leasewarden serve`, with the bearer token as it is now. `read` or `close` ends it."""

    def __init__(self, address: Address, stream: str, action: str, body: Json, *headers: str) -> None:
        self._address, self.url = address, address.url
        if file := os.environ.get("LEASEWARDEN_TOKEN_FILE"):
            # Editors on Windows begin a file with a byte order mark.
            token = Path(file).read_text(encoding="utf-8-sig", errors="replace").strip()
            if not re.fullmatch("[ -~]+", token):
                raise ValueError(f"the token file {file} must have one line of ASCII text")
            headers += (f"Authorization: Bearer {token}",)
        # `HTTPConnection.request` would take a quarter of a lock's time, and send two packets. All parts are ASCII.
        text = json.dumps(body)
        first = f"POST {address.path}/v1/streams/{quote(stream, safe='')}/{action} HTTP/1.1", f"Host: {address.host}"
        last = "Content-Type: application/json", f"Content-Length: {len(text)}", "", text
        self._bytes = "\r\n".join(first + headers + last).encode()
        self._pool = pool_of(self.url)
        self._reply: HTTPResponse | None = None
        self._is_aborted = self._is_reused = False
        self.socket: socket.socket | None = None
        self.sent_at = self._opened = 0.0

    def send_at_once(self) -> bool:
        """Sends the request, unless a new connection could take a while. One to this machine does not."""
        is_near = self._address.kind is HTTPConnection and self._address.normal.startswith("127.0.0.1:")
        if not self._send_on_kept_connection() and is_near:
            with ignoring(OSError):
                self._send_on_new_connection(BRIEF)
                return True
            self.close()
        return self.socket is not None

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
        if self.socket or self._send_on_kept_connection():
            try:
                return self.reply_within(limit)
            except (OSError, HTTPException, LockError) as error:
                if not (self._is_reused and _is_stale(error)):
                    raise
            self.close()
            self._pool.clear()
        self._send_on_new_connection(max(deadline - monotonic(), 0.001))
        return self.reply_within(deadline - monotonic())

    def reply_within(self, limit: float) -> HTTPResponse:
        assert self.socket
        self.set_limit(limit)
        reply = self._reply = HTTPResponse(self.socket)
        reply.begin()
        if reply.status >= 300:
            raise LockError(self.parse(reply.read(), "status", "code", "detail", status=reply.status))
        return reply

    def read(self) -> bytes:
        """Reads the rest of the reply, and keeps the connection for another request."""
        assert self._reply and self.socket
        text = self._reply.read()
        if not self._reply.will_close:
            connection, self.socket = self.socket, None
            # If `abort` has still seen the socket, it would end the next lock on it.
            if self._is_aborted:
                connection.close()
            else:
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
        for part in self._reply, self.socket:
            if part:
                part.close()
        self._reply = self.socket = None

    def _send_on_kept_connection(self) -> bool:
        if kept := self._pool.take():
            self._is_reused = True
            with ignoring(OSError):
                self._send(*kept)
                return True
            self.close()
        return False

    def _send_on_new_connection(self, limit: float) -> None:
        self._is_reused = False
        connection, opened = self._address.kind(self._address.host, timeout=limit), monotonic()
        connection.connect()
        self._send(connection.sock, opened)

    def _send(self, connection: socket.socket, opened: float) -> None:
        self.socket, self._opened, self.sent_at = connection, opened, monotonic()
        if self._is_aborted:
            raise ConnectionAbortedError
        self.set_limit(BRIEF)
        connection.sendall(self._bytes)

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
