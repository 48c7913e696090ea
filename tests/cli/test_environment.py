"""The TESSERA_ variables as commands find them."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import tessera
from tessera.cli.common.environment import every_name, misspelt


@pytest.mark.parametrize("left", ["\r", '"', "'"])
def test_an_env_file_s_leavings_are_no_part_of_a_value(cli, left) -> None:
    """A command reads the store's URL, and every other setting, without quotes and Windows line ends."""
    url = cli.env["TESSERA_STORE"]
    cli.env["TESSERA_STORE"] = f"{left.strip()}{url}{left}"

    assert cli.json("queues", "list")["queues"][0]["name"] == "q"


def test_a_misspelt_variable_is_told_with_the_one_that_was_meant(cli) -> None:
    """A variable that nothing reads would be passed over in silence."""
    cli.env["TESSERA_STROE"] = "other.db"

    assert cli("counts").stderr == "warning: TESSERA_STROE is not a setting: did you mean TESSERA_STORE?\n"
    assert cli("wake", "hook", "claude", input="{}").stderr == ""


def test_the_user_s_own_variables_are_no_misspellings() -> None:
    """What is spelt like no setting, or numbered, is left alone."""
    own = dict.fromkeys(
        ("TESSERA_KEY_2", "TESSERA_KEY_REVIEWER", "TESSERA_VERSION", "TESSERA_PORT", "STROE"), "x"
    )
    assert list(misspelt(own)) == []


def test_every_variable_that_is_read_is_known() -> None:
    """The table holds each setting and each variable that the sources name."""
    sources = Path(tessera.__file__).parent.rglob("*.py")
    name = re.compile(r"\bTESSERA_([A-Z][A-Z\d_]+)\b")
    named = {found for path in sources for found in name.findall(path.read_text())}

    assert named - every_name() == {"KEY_2"}, "add it to OTHERS in cli/environment.py"
