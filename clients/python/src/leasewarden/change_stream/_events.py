"""Events as the server has sent them. Only the fields that the follower needs are decoded, so no document stops it."""

import re
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from bson import CodecOptions, DatetimeConversion, Timestamp, decode, json_util
from bson.errors import BSONError
from bson.raw_bson import RawBSONDocument

Document = Mapping[str, Any]

LENIENT: CodecOptions[Any] = CodecOptions(
    unicode_decode_error_handler="replace", datetime_conversion=DatetimeConversion.DATETIME_AUTO
)
RAW = LENIENT.with_options(document_class=RawBSONDocument)

# The size of a value, by its BSON type. The other types begin with a length, which leaves out `_UNCOUNTED` bytes.
_FIXED = {1: 8, 6: 0, 7: 12, 8: 1, 9: 8, 10: 0, 16: 4, 17: 8, 18: 8, 19: 16, 127: 0, 255: 0}
_UNCOUNTED = {2: 4, 3: 0, 4: 0, 5: 5, 12: 16, 13: 4, 14: 4, 15: 0}
_REGEX = 11
_KEY_TEXT_MAX = 200


class Event:
    """With `error`, the server could not send the event, and `raw` only says which one it is."""

    def __init__(self, raw: bytes, error: Exception | None = None) -> None:
        self.raw, self.error = raw, error
        # Most events never need `_elements`, which would cost much of the rate.
        if raw.startswith(b"\3_id\0", 4):
            self.position: Document = decode(raw[9 : 9 + int.from_bytes(raw[9:13], "little")], LENIENT)
        else:
            self.position = self.get("_id")
        self.is_invalidate = b"invalidate\0" in raw and self.get("operationType") == "invalidate"
        self.split: object = self.get("splitEvent") if b"splitEvent\0" in raw else None

    @cached_property
    def _elements(self) -> dict[bytes, memoryview]:
        return _elements(self.raw)

    @classmethod
    def merged(cls, fragments: Iterable[Event]) -> Event:
        """The event that `$changeStreamSplitLargeEvent` has split. It has the position of its last fragment."""
        elements = {name: element for fragment in fragments for name, element in fragment._elements.items()}
        del elements[b"splitEvent"]
        return cls(_document(elements.values()))

    def get(self, name: str, options: CodecOptions[Any] = LENIENT) -> Any:
        """A field, or None. A document that not even `LENIENT` can decode stays raw."""
        if element := self._elements.get(name.encode()):
            for attempt in options, RAW:
                with suppress(BSONError, RecursionError):
                    return decode(_document([element]), attempt)[name]
        return None

    def __str__(self) -> str:
        """Such as `insert in shop.orders with the key { "_id": 1 }`."""
        name = str(self.get("operationType") or "event")
        if isinstance(namespace := self.get("ns"), dict):
            name += " in " + ".".join(str(namespace[part]) for part in ("db", "coll") if part in namespace)
        if isinstance(key := self.get("documentKey"), dict):
            with suppress(BSONError, RecursionError, TypeError, ValueError):
                return f"{name} with the key {{ {json_util.dumps(key)[1:-1][:_KEY_TEXT_MAX]} }}"
        return f"{name} at {cluster_time(self.position)}"


def order(position: Document) -> str:
    """MongoDB encodes a position so that this text sorts in the order of the stream."""
    return str(position["_data"])


def is_position(value: object) -> bool:
    return isinstance(value, Mapping) and re.match("82[0-9A-F]{16}", str(value.get("_data"))) is not None


def age(position: Document) -> float:
    """For how many seconds a position has been in the past, by this machine's clock."""
    return max(0, time.time() - int(order(position)[2:10], 16))


def cluster_time(position: Document) -> Timestamp:
    text = order(position)
    return Timestamp(int(text[2:10], 16), int(text[10:18], 16))


def unsplit(position: Document) -> Document:
    """The position of a fragment ends with its number. Without that, it is the position of the whole event."""
    return {**position, "_data": re.sub("00(29|2B(?!00)..)04$", "0004", order(position))}


def _elements(raw: bytes) -> dict[bytes, memoryview]:
    elements, view, start = {}, memoryview(raw), 4
    while kind := raw[start]:
        value = raw.index(0, start + 1) + 1
        if kind in _FIXED:
            end = value + _FIXED[kind]
        elif kind == _REGEX:
            end = raw.index(0, raw.index(0, value) + 1) + 1
        else:
            end = value + int.from_bytes(raw[value : value + 4], "little") + _UNCOUNTED[kind]
        elements[raw[start + 1 : value - 1]] = view[start:end]
        start = end
    return elements


def _document(elements: Iterable[memoryview]) -> bytes:
    body = b"".join(elements)
    return b"".join([(len(body) + 5).to_bytes(4, "little"), body, b"\0"])
