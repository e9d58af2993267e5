"""Requests to the server. They use no proxy and follow no redirect, so only the server sees the bearer token."""

import json
import os
import re
from contextlib import suppress
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import quote

Json = dict[str, Any]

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


def parse_url(url: str | None) -> re.Match[str]:
    if url is None:
        url = os.environ.get("LEASEWARDEN_URL") or "http://127.0.0.1:7070"
    if not isinstance(url, str):
        raise TypeError(f"url must be a string, but is of type {type(url).__name__}")
    parts = _URL.fullmatch(url.strip())
    if not parts or int(parts[3] or 0) > 65535:
        raise ValueError("the server's address (LEASEWARDEN_URL) must look like http://127.0.0.1:7070")
    return parts


def normal_url(url: str | None) -> str:
    """The same string for the usual spellings of one server's address."""
    scheme, host, port, path = parse_url(url).groups("")
    host = "127.0.0.1" if host.lower() == "localhost" else host.lower()
    default_port = 443 if scheme.lower() == "https" else 80
    return f"{host}:{port or default_port}{path.rstrip('/')}"


class Server:
    """The address of `leasewarden serve`, and the bearer token as it is now."""

    def __init__(self, url: str | None) -> None:
        parts = parse_url(url)
        self.url = parts[0]
        scheme, host, port, path = parts.groups("")
        self._kind = HTTPSConnection if scheme.lower() == "https" else HTTPConnection
        self._address = f"{host}:{port or self._kind.default_port}"
        self._path = path.rstrip("/")
        self._headers = {"Content-Type": "application/json"}
        if file := os.environ.get("LEASEWARDEN_TOKEN_FILE"):
            # Editors on Windows begin a file with a byte order mark.
            token = Path(file).read_text(encoding="utf-8-sig", errors="replace").strip()
            if not re.fullmatch("[ -~]+", token):
                raise ValueError(f"the token file {file} must have one line of ASCII text")
            self._headers["Authorization"] = f"Bearer {token}"

    def connect(self, timeout: float) -> HTTPConnection:
        connection = self._kind(self._address, timeout=timeout)
        connection.connect()
        return connection

    def post(
        self, connection: HTTPConnection, stream: str, action: str, body: Json, headers: dict[str, str] | None = None
    ) -> HTTPResponse:
        path = f"{self._path}/v1/streams/{quote(stream, safe='')}/{action}"
        connection.request("POST", path, json.dumps(body), self._headers | (headers or {}))
        reply = connection.getresponse()
        if reply.status >= 300:
            raise LockError(self.parse(reply.read(), "status", "code", "detail", status=reply.status))
        return reply

    def parse(self, text: bytes, *fields: str, status: int = 200) -> Json:
        """Reads an object with these fields. Anything else comes from a gateway, or from a wrong port."""
        with suppress(ValueError):
            value = json.loads(text)
            if isinstance(value, dict) and all(field in value for field in fields):
                return value
        detail = f"{self.url} does not answer like `leasewarden serve` (status {status}). Check LEASEWARDEN_URL"
        raise LockError({"status": status, "code": "unknown", "detail": detail})
