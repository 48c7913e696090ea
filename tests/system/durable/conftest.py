"""A new store in each of the places where an app can keep its tasks."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

import tessera
from tessera.testing import serving
from tests.system.cloudflare.databases import Databases

LONG = os.environ.get("TESSERA_LONG") == "1"
EVERYWHERE = ["file", "http", pytest.param("postgres", marks=pytest.mark.external)]
EVERYWHERE_IF_LONG = EVERYWHERE if LONG else ["file"]


@dataclass(frozen=True)
class Deployment:
    """A store's address and key as an app gets them, and its owner's connection."""

    url: str
    key: str | None
    owner_url: str
    owner: tessera.Tessera

    @property
    def environment(self) -> dict[str, str]:
        """The variables that select this store."""
        return {"TESSERA_STORE": self.url} | ({"TESSERA_KEY": self.key} if self.key else {})


@pytest.fixture(params=EVERYWHERE)
def deployment(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Deployment]:
    """A new store. Over HTTP, the app's key has no admin permission."""
    url = request.getfixturevalue("dsn") if request.param == "postgres" else str(tmp_path / "store.db")
    with ExitStack() as stack:
        if request.param == "d1":
            url = stack.enter_context(Databases()).urls[0]
        owner_url, owner, key = url, stack.enter_context(tessera.open(url)), None
        if request.param == "http":
            url, key = stack.enter_context(serving(url)).url, owner.issue_key().key
        yield Deployment(url, key, owner_url, owner)
        assert owner.counts(recount=True).agree
