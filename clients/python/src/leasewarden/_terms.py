"""One request to lead, and the lines of its reply."""

import logging
import os
from collections.abc import Iterator
from http.client import HTTPException, HTTPResponse

from ._clock import monotonic
from ._endings import ignoring
from ._server import BRIEF, Address, Json, LockError, Request

# The server sends a line at least every 5 s. After this time without one, a standby connects again.
SILENCE = 15
# A grant of a session ends like this, with the end of its chunk.
_END_OF_GRANT = b'"session":true}\n\r\n'

_log = logging.getLogger("leasewarden")


class Terms:
    """Yields each line that grants the lock, and the end of its validity. Ends only with an error."""

    def __init__(self, address: Address, stream: str, body: Json, kind: str | None, *, has_session: bool) -> None:
        headers = ["Leasewarden-Reports: outcome", *([f"Leasewarden-Kind: {kind}"] if kind else [])]
        # The name with which to give up, as long as the server may grant the lock.
        self.session = os.urandom(16).hex() if has_session else None
        if self.session:
            headers.append(f"Leasewarden-Session: {self.session}")
        self.request = Request(address, stream, "lead", body, *headers)
        self._stream = stream
        self._reply: HTTPResponse | None = None
        self._lines: Iterator[tuple[Json, float]] | None = None

    def has_grant(self, patience: float) -> bool:
        """Whether the first line has granted a session, so that `next` would not block."""
        arrived = self.request.peek(patience)
        return arrived.endswith(_END_OF_GRANT) and b'\n{"event":"leading"' in arrived

    def next(self, limit: float) -> tuple[Json, float]:
        """`limit` is for the very first line, or for each line after a grant."""
        if self._lines is None:
            self._lines = self._read(limit)
        else:
            self.request.set_limit(limit)
        try:
            return next(self._lines)
        except (OSError, HTTPException, LockError) as error:
            if not isinstance(error, TimeoutError):
                self.session = None
            raise

    def keep_connection(self) -> None:
        """The outcome of a session ends its reply. If another line comes instead, the connection is not kept."""
        with ignoring(OSError, HTTPException):
            self.request.set_limit(BRIEF)
            if self._reply and not self._reply.readline():
                self.request.read()

    def warn_of_retry(self, reason: str) -> None:
        _log.warning("cannot lead %r through %s: %s. Trying again", self._stream, self.request.url, reason)

    def _read(self, first_limit: float) -> Iterator[tuple[Json, float]]:
        request, is_outage = self.request, False
        answer_by = monotonic() + first_limit
        reply = self._reply = request.reply(first_limit)
        request.set_limit(answer_by - monotonic())
        asked = request.sent_at
        while (text := reply.readline()).endswith(b"\n"):
            line = request.parse(text, "event")
            if line["event"] == "ended":
                raise LockError(line)
            if line["event"] in ("leading", "stopping"):
                # We may read this line late, so count the time from the request.
                sent = line["sent_ms"] / 1000
                asked = min(asked, monotonic() - sent)
                yield line, asked + sent + line["valid_ms"] / 1000
            elif line["event"] == "waiting":
                request.set_limit(SILENCE)
                # Once for each outage of the store. The detail may have times, and so differ in each line.
                if "detail" in line and not is_outage:
                    self.warn_of_retry(line["detail"])
                is_outage = "detail" in line
        raise ConnectionError("the connection has ended")
