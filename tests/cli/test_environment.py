"""How commands read `TESSERA_*` environment variables."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import tessera
from tessera.cli.common.environment import every_name, misspelt


@pytest.mark.parametrize("stray", ["\r", '"', "'"])
def test_quotes_and_line_endings_are_stripped(cli, stray) -> None:
    """Quotes and Windows line endings are stripped from the store URL and all other settings."""
    url = cli.env["TESSERA_STORE"]
    cli.env["TESSERA_STORE"] = f"{stray.strip()}{url}{stray}"

    assert cli.json("queues", "list")["queues"][0]["name"] == "q"


def test_a_misspelled_variable_gets_a_suggestion(cli) -> None:
    """A misspelled variable gets a warning instead of being ignored silently."""
    cli.env["TESSERA_STROE"] = "other.db"

    assert cli("counts").stderr == "warning: TESSERA_STROE is not a setting: did you mean TESSERA_STORE?\n"
    assert cli("wake", "hook", "claude", input="{}").stderr == ""


def test_unrelated_variables_get_no_warning() -> None:
    """Unrelated and numbered variables get no warning."""
    own = dict.fromkeys(
        ("TESSERA_KEY_2", "TESSERA_KEY_REVIEWER", "TESSERA_VERSION", "TESSERA_PORT", "STROE"), "x"
    )
    assert list(misspelt(own)) == []


@pytest.mark.costly
def test_every_variable_that_is_read_is_known() -> None:
    """The list of known variables includes every setting and every variable in the source."""
    sources = Path(tessera.__file__).parent.rglob("*.py")
    name = re.compile(r"\bTESSERA_([A-Z][A-Z\d_]+)\b")
    named = {found for path in sources for found in name.findall(path.read_text())}

    examples = {
        "KEY_2",
        "PORT_",
        "PORT_0",
        "PORT_1",
        "CACHE_",
        "CACHE_NAME",
        "DEFERRED_",
    }  # with a variable part

    assert named - every_name() == examples, "add it to OTHERS in cli/common/environment.py"
