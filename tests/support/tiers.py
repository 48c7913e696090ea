"""A pytest plugin that selects a tier. The first has every test that is neither `external` nor `costly`."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
MARKERS = {"external", "costly", "slow"}
# A test is external if it has one of these fixtures, or one of these words as an argument.
EXTERNAL_FIXTURES = {"gitea", "make_team", "postgres", "tmux"}
EXTERNAL_ARGUMENTS = {"postgres", "d1", "node"}
_PYTESTMARK = re.compile(r"^pytestmark = (\[.*?\]|[^\n]*)", re.MULTILINE | re.DOTALL)


@cache
def declared_markers(path: Path) -> set[str]:
    """Return the tier markers in the `pytestmark` of a file, and of each `__init__.py` above it.

    The files are not imported, because the packages that they need may not be installed.
    """
    if not path.is_relative_to(TESTS):
        return set()
    inherited = declared_markers(path.parent)
    file = path / "__init__.py" if path.is_dir() else path
    if file.suffix != ".py" or not file.exists():
        return inherited
    assigned = " ".join(_PYTESTMARK.findall(file.read_text(encoding="utf-8")))
    return inherited | MARKERS.intersection(re.findall(r"pytest\.mark\.(\w+)", assigned))


def needs_a_program(item: pytest.Function) -> bool:
    arguments = item.callspec.params.values() if hasattr(item, "callspec") else ()
    words = {argument for argument in arguments if isinstance(argument, str)}
    return bool(EXTERNAL_FIXTURES.intersection(item.fixturenames) or words & EXTERNAL_ARGUMENTS)


def tier_of(item: pytest.Item) -> str:
    return "rest" if any(marker.name in MARKERS for marker in item.iter_markers()) else "first"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import a file or directory without tests in the first tier."""
    return True if config.getoption("tier") == "first" and declared_markers(collection_path) else None


def pytest_itemcollected(item: pytest.Function) -> None:
    for name in declared_markers(item.path.parent):
        item.add_marker(name)
    if needs_a_program(item):
        item.add_marker("external")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if tier := config.getoption("tier"):
        config.hook.pytest_deselected(items=[item for item in items if tier_of(item) != tier])
        items[:] = [item for item in items if tier_of(item) == tier]


def pytest_fixture_setup(fixturedef: pytest.FixtureDef, request: pytest.FixtureRequest) -> None:
    """Catch a hidden use of an external fixture, which would pass on a machine that has the program."""
    if request.config.getoption("tier") == "first" and fixturedef.argname in EXTERNAL_FIXTURES:
        pytest.fail(f"This test requests `{fixturedef.argname}` while it runs, so mark it as `external`.")
