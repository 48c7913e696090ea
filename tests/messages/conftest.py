"""A catalog with three agents on a scripted clock."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tessera import messages
from tessera.messages import Mail
from tessera.testing import World
from tests.messages.catalog_helpers import ALICE, BOB, CAROL, AgentFiles


@pytest.fixture(autouse=True)
def _own_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove the user's Tessera settings from the environment."""
    for name in (
        "TESSERA_CATALOG",
        "TESSERA_AGENT",
        "ST_AGENT",
        "TESSERA_EVAL_REQUESTER",
        "TESSERA_CRASH_AT",
    ):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def catalog(tmp_path: Path) -> Path:
    """Return the catalog's path."""
    return tmp_path / "catalog"


@pytest.fixture
def mail(catalog: Path, world: World) -> Iterator[Mail]:
    """Open a catalog with Alice, Bob and Carol on host `h`."""
    with messages.open(catalog, runtime=world.runtime()) as mail:
        for address in (ALICE, BOB, CAROL):
            mail.add_agent(address)
        yield mail


@pytest.fixture
def alice(mail: Mail, catalog: Path) -> AgentFiles:
    """Provide direct access to Alice's files."""
    return AgentFiles(catalog, ALICE)


@pytest.fixture
def bob(mail: Mail, catalog: Path) -> AgentFiles:
    """Provide direct access to Bob's files."""
    return AgentFiles(catalog, BOB)
