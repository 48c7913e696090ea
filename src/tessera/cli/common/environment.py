"""The variables that begin with TESSERA_, as commands find them: cleaned, and the misspelt ones named."""

from __future__ import annotations

import re
from collections.abc import Iterable, MutableMapping
from typing import Final

from tessera.core.text_decoding import setting

PREFIX: Final = "TESSERA_"
# Beside the settings, without the prefix: options of commands, and what `tessera work` and `tessera wake`
# tell the programs that they start.
OTHERS: Final = frozenset(
    (
        "KEY", "KEY_FILE", "D1_SECRET", "AGENT", "CATALOG", "EVAL_REQUESTER",
        "WAKE_HOME", "WAKE_FIND", "WAKE_STATE", "WAKE_SOCKET", "WAKE_GITA_DIR", "WAKE_ENDPOINT",
        "TASK_ID", "FENCING_TOKEN", "QUEUE", "KIND", "WORKER", "ATTEMPT", "LEASE_FILE", "CRASH_AT",
        "WORKTREE", "WORKTREE_OWNER",
        "LONG",  # of Tessera's own tests, and one letter from LOG
    )
)  # fmt: skip
_NUMBER: Final = re.compile(r"_?\d+$")
_SHORT: Final = 4  # letters: in such a name one wrong letter is a misspelling, in a longer one two are


def clean(environ: MutableMapping[str, str]) -> None:
    """Take from each value what an `.env` file has left around it."""
    for name, value in _ours(environ):
        if (cleaned := setting(value)) != value:
            environ[name] = cleaned


def misspelt(environ: MutableMapping[str, str]) -> Iterable[tuple[str, str]]:
    """Each variable that no part of Tessera reads and that is nearly spelt like one that is read; and that
    one. A number at the end is no misspelling: `TESSERA_KEY_2` is the user's own.
    """
    names = [name.removeprefix(PREFIX) for name, _ in _ours(environ)]
    odd = [name for name in names if name not in OTHERS and name != "STORE"]
    if not odd:
        return
    known = every_name()
    for spelt in odd:
        if spelt in known or _NUMBER.sub("", spelt) in known:
            continue
        from rapidfuzz import process  # here, for most environments never need it
        from rapidfuzz.distance import OSA

        wrong_max = 1 if len(spelt) <= _SHORT else 2
        if near := process.extractOne(spelt, sorted(known), scorer=OSA.distance, score_cutoff=wrong_max):
            yield PREFIX + spelt, PREFIX + near[0]


def every_name() -> frozenset[str]:
    """Every variable that is read, without the prefix."""
    from tessera.core.settings import LogSettings, Settings

    fields = (*Settings.__struct_fields__, *LogSettings.__struct_fields__)
    return OTHERS | {name.upper() for name in fields}


def _ours(environ: MutableMapping[str, str]) -> list[tuple[str, str]]:
    return [(name, value) for name, value in environ.items() if name.startswith(PREFIX)]
