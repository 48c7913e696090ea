"""Clean up `TESSERA_*` environment variables and detect misspelled names."""

from __future__ import annotations

import re
from collections.abc import Iterable, MutableMapping
from typing import Final

from tessera.core.text_decoding import setting

PREFIX: Final = "TESSERA_"
# Variables other than settings, without the prefix: command options, and those that `tessera work` and
# `tessera wake` pass to child processes.
OTHERS: Final = frozenset(
    (
        "KEY", "KEY_FILE", "D1_SECRET", "AGENT", "CATALOG", "EVAL_REQUESTER",
        "WAKE_HOME", "WAKE_FIND", "WAKE_STATE", "WAKE_SOCKET", "WAKE_GITA_DIR", "WAKE_ENDPOINT",
        "TASK_ID", "FENCING_TOKEN", "QUEUE", "KIND", "WORKER", "ATTEMPT", "LEASE_FILE", "CRASH_AT",
        "WORKTREE", "WORKTREE_OWNER", "WORKTREE_SCOPE", "MODEL", "PORT_COUNT", "SANDBOX_ENV",
        "LONG",  # used by Tessera's test suite, and one letter away from LOG
    )
)  # fmt: skip
_NUMBER: Final = re.compile(r"_?\d+$")
_SHORT: Final = 4  # names up to this long may have one wrong letter, longer ones two


def clean(environ: MutableMapping[str, str]) -> None:
    """Strip the quotes and whitespace that an `.env` file may have left around each value."""
    for name, value in _tessera_variables(environ):
        if (cleaned := setting(value)) != value:
            environ[name] = cleaned


def misspelt(environ: MutableMapping[str, str]) -> Iterable[tuple[str, str]]:
    """Yield `(misspelled name, correct name)` for each `TESSERA_*` variable that looks like a typo.

    A numeric suffix is not a misspelling: `TESSERA_KEY_2` is the user's own variable.
    """
    names = [name.removeprefix(PREFIX) for name, _ in _tessera_variables(environ)]
    unrecognized = [name for name in names if name not in OTHERS and name != "STORE"]
    if not unrecognized:
        return
    known = every_name()
    for candidate in unrecognized:
        if candidate in known or _NUMBER.sub("", candidate) in known:
            continue
        from rapidfuzz import process  # deferred: rarely needed
        from rapidfuzz.distance import OSA

        wrong_max = 1 if len(candidate) <= _SHORT else 2
        if near := process.extractOne(candidate, sorted(known), scorer=OSA.distance, score_cutoff=wrong_max):
            yield PREFIX + candidate, PREFIX + near[0]


def every_name() -> frozenset[str]:
    """Return the names of all environment variables that Tessera reads, without the `TESSERA_` prefix."""
    from tessera.core.settings import LogSettings, Settings

    fields = (*Settings.__struct_fields__, *LogSettings.__struct_fields__)
    return OTHERS | {name.upper() for name in fields}


def _tessera_variables(environ: MutableMapping[str, str]) -> list[tuple[str, str]]:
    return [(name, value) for name, value in environ.items() if name.startswith(PREFIX)]
