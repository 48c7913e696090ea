"""Parsing of the rules file, and its error messages."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.timestamps import instant_us
from tessera.monitoring.alerts.detection import due_by_channel
from tessera.monitoring.alerts.rows import AlertMessageRow, AlertRow
from tessera.monitoring.alerts.rules_file import daily_hours, read_rules, time_zone
from tests.monitoring.alerts.receiver import SECRET

GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "alerts.md"
GOOD = f"""# alert rules
time_zone = "Europe/Berlin"
quiet = "22:00-07:00"

[channels.desk]
webhook = "https://example.org/hooks?token=hidden"
secret = "{SECRET}"

[[rules]]
when = "question"
queues = [
  "review",
  "deploy-*",
]
tell = ["desk"]
repeat = "30m"
"""
MISTAKES = [
    ('when = "question"', 'when = "qestion"', 10, "Must be one of question, dead, stalled"),
    ("when =", "wen =", 10, "did you mean 'when'?"),
    ('tell = ["desk"]', 'tell = ["desc"]', 15, "channel 'desc' is not defined: did you mean 'desk'?"),
    ('tell = ["desk"]\n', "", 9, "Field 'tell' is missing"),
    ("[[rules]]", "[rules]", 9, "start each rule with [[rules]]"),
    ("[[rules]]", "[[rule]]", 9, "did you mean 'rules'?"),
    ("[channels.desk]", "[channels]", 6, "each channel needs its own [channels.NAME] table"),
    ("30m", "half an hour", 16, "use seconds, or units such as 90s, 5m, 1h30m, 2d, or never"),
    ("22:00-07:00", "10pm-7am", 3, "expected a time range, such as 22:00-07:00"),
    ("Europe/Berlin", "Berlin", 2, "such as Europe/Berlin or UTC"),
    ('time_zone = "Europe/Berlin"\n', "", 2, 'start the file with a line such as time_zone = "UTC"'),
    (f'secret = "{SECRET}"\n', "", 5, "a webhook needs a `secret`. Generate one with echo"),
    (SECRET, "hidden", 7, "Generate one with echo"),
    ("https://example", "example", 6, "expected https://HOST/PATH"),
    ("webhook =", "apprise =", 7, "`secret` only applies to webhooks"),
    ('"30m"', "30m", 16, "Strings must be in quotes"),
]


def read(directory: Path, text: str) -> str:
    """Return the error message for a rules file with this text."""
    file = directory / "alerts.toml"
    file.write_text(text)
    with pytest.raises(InvalidRequest) as raised:
        read_rules(str(file))
    return str(raised.value)


@pytest.mark.parametrize(
    ("old", "new", "line", "expected"), MISTAKES, ids=[mistake[1] for mistake in MISTAKES]
)
def test_errors_give_the_line_number_and_a_fix(
    tmp_path: Path, old: str, new: str, line: int, expected: str
) -> None:
    """Each error gives the line number and a fix, and contains no secret or URL."""
    message = read(tmp_path, GOOD.replace(old, new, 1))

    assert f"line {line}" in message
    assert expected in message
    assert "hidden" not in message


def test_the_example_in_the_guide_is_valid(tmp_path: Path) -> None:
    """The guide's example file is valid once it has a secret."""
    (block,) = re.findall(r"```toml\n# alerts.toml\n(.*?)```", GUIDE.read_text(encoding="utf-8"), re.DOTALL)
    assert "Generate one with" in read(tmp_path, block)
    (tmp_path / "alerts.toml").write_text(block.replace("whsec_…", SECRET), encoding="utf-8")
    rules = read_rules(str(tmp_path / "alerts.toml"))

    assert [(rule.about, rule.quiet is None) for rule in rules.rules] == [
        ("question", False),
        ("dead", False),
        ("stalled", True),
        ("key", False),
    ]


def test_an_empty_or_missing_file_is_rejected(tmp_path: Path) -> None:
    """A file without rules is rejected, and so is a missing file."""
    assert "no rules are defined: add a [[rules]] table" in read(tmp_path, "")
    with pytest.raises(InvalidRequest, match=r"cannot read .*: No such file"):
        read_rules(str(tmp_path / "none.toml"))


@pytest.mark.parametrize(("instant", "quiet"), [
    ("2026-07-01T19:59:59Z", False), ("2026-07-01T20:00:00Z", True), ("2026-07-02T04:59:59Z", True),
    ("2026-07-02T05:00:00Z", False), ("2026-12-01T20:30:00Z", False), ("2026-12-01T21:00:00Z", True),
    ("2026-12-02T05:59:59Z", True), ("2026-12-02T06:00:00Z", False),
])  # fmt: skip
def test_quiet_hours_follow_local_time(tmp_path: Path, instant: str, quiet: bool) -> None:
    """No message is due during quiet hours, not even a closing one. Quiet hours follow daylight saving
    time.
    """
    (tmp_path / "alerts.toml").write_text(GOOD)
    rules = read_rules(str(tmp_path / "alerts.toml"))
    now = instant_us(instant)
    details = (
        '{"type":"question","question_id":"q","task_id":"t","queue":"review","text":"","worker":null,'
        '"since":1,"is_parked":true,"due":null}'
    )
    alerts = [
        AlertRow(alert_id, "question", alert_id, details, 1, closed_at, None)
        for alert_id, closed_at in (("open", None), ("over", 3))
    ]
    messages = {("over", "desk"): AlertMessageRow("over", "desk", 1, 0, 2, 2, 0)}
    found = due_by_channel(rules, alerts, messages, now)

    assert found == {"desk": [] if quiet else alerts}
    assert daily_hours("22:00-07:00", time_zone("Europe/Berlin")).contains(now) == quiet
