"""Every cell of the table in docs/reference/sandbox.md is true, for every kind of process."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tessera.core.system.processes import open_stores
from tessera.repository.sandbox.landlock_entry import kernel
from tests.repository.sandbox_base import base  # noqa: F401
from tests.support.long_runs import LONG
from tests.support.team.sandbox_probes import OUTLIVE, PROBES
from tests.support.team.sandbox_scenario import observe
from tests.system.agents import ordinary_user

# ruff: noqa: F811 - the imported fixture is an argument of the tests

ROOT = Path(__file__).parents[2]
ABI_OF_LINUX = {"6.12+": 6, "7.1+": 9, "Linux": 0}
SETTINGS = {
    "bubblewrap": {"backend": "bubblewrap", "network": ["example.invalid"]},
    "Landlock": {"backend": "landlock", "network": "open"},
    "sandbox-runtime": {"backend": "sandbox-runtime", "network": ["example.invalid"]},
    "wrapper": {"wrapper": ["env"], "network": "open"},  # a wrapper that confines nothing
    "none": {"enabled": False},
}


def table():
    """Return the page's cells by row and column."""
    section = (
        (ROOT / "docs/reference/sandbox.md")
        .read_text()
        .partition("## What is enforced")[2]
        .partition("\n### Agent settings")[0]
    )
    lines = [line.strip("|").split("|") for line in section.splitlines() if line.startswith("|")]
    (_, *columns), _, *rows = [[cell.strip() for cell in line] for line in lines]
    return {row: dict(zip(columns, cells, strict=True)) for row, *cells in rows}


def differences(reports, column, settings):
    """Return the outcomes that contradict the page, and the ordinary work that failed."""
    found = []
    is_open = settings.get("network", "open") == "open"  # also without a sandbox
    for row, cells in table().items():
        cell = cells[column]
        is_blocked = cell == "yes" or (cell != "no" and kernel.landlock_abi() >= ABI_OF_LINUX[cell])
        if "`network`" in row and is_open:
            is_blocked = False
        elif "abstract" in row and not is_open:
            is_blocked = True
        for kind, report in reports.items():
            attempts = report["probes"][row].items()
            found += [
                f"{kind}: {row}: {name}: {how}" for name, how in attempts if (how == "ok") == is_blocked
            ]
    for kind, report in reports.items():
        found += [f"{kind}: {need}: {how}" for need, how in report["needs"].items() if how != "ok"]
    return "\n".join(found)


@pytest.fixture(autouse=True)
def without_other_tests_stores(monkeypatch):
    """Ignore the stores that earlier tests left open in /dev/shm. They would make Landlock deny all of it."""
    earlier = set(open_stores())
    monkeypatch.setattr(
        "tessera.repository.sandbox.sandbox.open_stores", lambda: set(open_stores()) - earlier
    )


def test_every_row_of_the_page_has_a_probe():
    assert sorted(table()) == sorted([*PROBES, OUTLIVE])
    assert all(list(cells) == list(SETTINGS) for cells in table().values())


@pytest.mark.external
@pytest.mark.parametrize("column", SETTINGS if LONG else ["bubblewrap", "Landlock", "sandbox-runtime"])
def test_the_page_is_true_for_each_process_of_a_task(base, column):
    assert not differences(observe(base, SETTINGS[column], lands=True), column, SETTINGS[column])


@pytest.mark.external
@pytest.mark.parametrize(
    ("column", "settings"),
    [
        ("none", SETTINGS["none"]),
        ("wrapper", SETTINGS["wrapper"]),
        *((name, {"backend": name, "network": "open"}) for name in ("bubblewrap", "sandbox-runtime")),
    ],
)
def test_the_page_is_true_for_a_command(base, column, settings):
    assert not differences(observe(base, settings), column, settings)


@pytest.mark.costly
@pytest.mark.parametrize("abi", [4, 3, 6])
def test_the_page_is_true_for_older_kernels(base, monkeypatch, abi):
    abi = min(abi, kernel.landlock_abi())
    monkeypatch.setattr(kernel, "landlock_abi", lambda: abi)

    assert not differences(observe(base, SETTINGS["Landlock"]), "Landlock", {})


@pytest.mark.external
def test_the_page_is_true_for_an_ordinary_user(base):
    columns = ("none", "bubblewrap", "Landlock", "sandbox-runtime")
    arguments = [str(base), *(json.dumps(SETTINGS[column]) for column in columns)]
    command = [
        *ordinary_user.prefix(base),
        sys.executable,
        "-m",
        "tests.support.team.sandbox_scenario",
        *arguments,
    ]

    subprocess.run(command, cwd=ROOT, env={**os.environ, "HOME": str(base)}, check=True)

    assert (base / "results").stat().st_uid != 0
    for column, reports in zip(columns, json.loads((base / "results").read_text()), strict=True):
        assert not differences(reports, column, SETTINGS[column]), column
