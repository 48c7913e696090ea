"""Every TOML file is read with any line endings, and bad input gives a one-line error."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.monitoring.alerts.rules_file import read_rules
from tessera.repository import config as config_file
from tessera.team.waking.rules import load_rules
from tessera.wake import errors

ALERTS = '# Alerts\n[channels.me]\napprise = "json://localhost"\n[[rules]]\nwhen = "dead"\ntell = ["me"]\n'
Reader = Callable[[Path], object]
each_file = pytest.mark.parametrize(
    ("read", "text"),
    [
        (config_file.read, '# Agents\n[[agents]]\ncommand = "cat"\nprompt = """\nBe\nbrief."""\n'),
        (lambda path: read_rules(str(path)), ALERTS),
        (load_rules, '# Wakes\n[[rule]]\nname = "all"\nwake = "repo"\n'),
    ],
    ids=["team", "alerts", "wake"],
)


@each_file
@pytest.mark.parametrize("ending", ["\r", "\r\n"])
def test_line_endings(tmp_path: Path, read: Reader, text: str, ending: str) -> None:
    path = tmp_path / "file.toml"
    path.write_text(text)
    expected = read(path)
    path.write_text(text, newline=ending)
    assert read(path) == expected


@each_file
@pytest.mark.parametrize(
    ("value", "message"),
    [("[" * 5_000 + "]" * 5_000, "nested too deeply"), ("9" * 5_000, "digits")],
    ids=["deep", "long"],
)
def test_extreme_values(tmp_path: Path, read: Reader, text: str, value: str, message: str) -> None:
    path = tmp_path / "file.toml"
    path.write_text(f"{text}x = {value}\n")
    with pytest.raises((InvalidRequest, errors.InvalidRequest), match=rf"\A.*file\.toml.*{message}.*\Z"):
        read(path)


@pytest.mark.parametrize("ending", ["\n", "\r", "\r\n"])
@pytest.mark.parametrize(
    ("text", "message"),
    [
        (ALERTS + 'after = "soon"\n', "line 7: invalid duration"),
        ('\nchannels = ["me"]\n', "line 2: each channel needs its own"),
    ],
)
def test_alert_errors_name_the_line(tmp_path: Path, text: str, message: str, ending: str) -> None:
    path = tmp_path / "alerts.toml"
    path.write_text(text, newline=ending)
    with pytest.raises(InvalidRequest, match=message):
        read_rules(str(path))
