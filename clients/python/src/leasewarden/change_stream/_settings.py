"""The checked arguments of a `Follower`."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from pymongo.database import Database

from .._leadership import Leadership
from ._failures import Decision, Failure
from ._source import Source


@dataclass(frozen=True)
class Settings:
    source: Source
    checkpoint_in: Database[Any]
    continues: list[str]
    on_failure: Callable[[Failure], Decision]
    rebuild: Callable[[Leadership], object] | None
    rebuild_when_lost: bool
