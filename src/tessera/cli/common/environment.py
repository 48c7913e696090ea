"""List the `TESSERA_*` environment variables, clean up their values and detect misspelled names."""

from __future__ import annotations

import re
from collections.abc import Iterable, MutableMapping
from typing import Final

from tessera.core.text.text_decoding import setting

PREFIX: Final = "TESSERA_"
# Variables other than settings, without the prefix. They are described in docs/reference/environment.md.
STORE_ACCESS: Final = {
    "KEY": "The API key for a service. A store that is opened directly ignores it.",
    "KEY_FILE": "A file that holds the API key, as with `--key-file`.",
    "D1_SECRET": "The secret of the Cloudflare Worker in front of a `d1://` store.",
}
PUBLIC_STATUS: Final = (
    "Whether `/board` and `/v1/health` show all queues' names and counts without an API key. With `off`, as "
    "with `--no-public-status`, both need a key. Any key can read all names and counts."
)
FOR_TASKS: Final = {
    "TASK_ID": "The task's id.",
    "FENCING_TOKEN": "The fencing token of the task's lease.",
    "QUEUE": "The task's queue.",
    "KIND": "The task's kind.",
    "WORKER": "The worker's name.",
    "ATTEMPT": "The number of the attempt, starting at 1.",
    "LABELS": "The task's labels, such as tenant=acme,user=7. Tasks that the command enqueues inherit them, "
    "unless it empties this variable.",
    "LEASE_FILE": "A file with the lease as JSON. It is updated when the lease is renewed.",
}
FOR_WORKTREES: Final = {
    "WORKTREE": "The worktree's path.",
    "PORT_COUNT": (
        "How many ports the worktree has leased. They are in `TESSERA_PORT_0`, `TESSERA_PORT_1`, and so on."
    ),
    "MODEL": "The `model` that a plain `command` should use.",
    "EFFORT": "The reasoning `effort` that a plain `command` should use.",
    "SANDBOX_ENV": "The command's variables, which a sandbox `wrapper` must pass on.",
}
MESSAGES: Final = {
    "AGENT": "The acting agent's address, as with `--as`. Without an address, `ST_AGENT` gives its id.",
    "CATALOG": "The directory of all mailboxes. Default: `$XDG_STATE_HOME/tessera/catalog`.",
    "EVAL_REQUESTER": (
        "The name of one external mailbox, the directory `NAME/inbox`. Its mail is not recorded in a ledger."
    ),
}
WAKE: Final = {
    "WAKE_HOME": (
        "The directory of the service's socket. Default: `$XDG_RUNTIME_DIR/tessera-wake`, or else "
        "`$XDG_STATE_HOME/tessera/wake-run`."
    ),
    "WAKE_SOCKET": "The socket that commands connect to, as with `--socket`.",
    "WAKE_STATE": "The directory of the service's database. Default: `$XDG_STATE_HOME/tessera/wake`.",
    "WAKE_FIND": (
        "Which agent sessions the service discovers: `all`, `own` (only those in its own configuration "
        "directories) or `none`. Default: `all`."
    ),
    "WAKE_GITA_DIR": "The directory of gita's registry. Default: where gita keeps it.",
    "WAKE_ENDPOINT": "Set by `tessera wake run` to the id of the command's endpoint.",
}
TESTING: Final = {
    "CRASH_AT": "The name of a crash point. The process exits there, so that you can test recovery.",
}
# LONG is used by Tessera's test suite, and is one letter away from LOG.
INTERNAL: Final = frozenset(("WORKTREE_OWNER", "WORKTREE_SCOPE", "GIT_TOKEN", "CHECKOUT", "HOOK", "LONG"))
OTHERS: Final = INTERNAL.union(
    STORE_ACCESS, ["PUBLIC_STATUS"], FOR_TASKS, FOR_WORKTREES, MESSAGES, WAKE, TESTING
)
_NUMBER: Final = re.compile(r"_?\d+$")
_SHORT: Final = 4  # names up to this long may have one wrong letter, longer ones two


def clean(environ: MutableMapping[str, str]) -> None:
    """Strip the quotes and whitespace that an `.env` file may have left around each value."""
    for name, value in _tessera_variables(environ):
        cleaned = setting(value)
        if cleaned != value:
            environ[name] = cleaned


def misspelt(environ: MutableMapping[str, str]) -> Iterable[tuple[str, str]]:
    """Yield `(misspelled name, correct name)` for each `TESSERA_*` variable that looks like a typo.

    A numeric suffix is not a misspelling: `TESSERA_KEY_2` is the user's own variable.
    """
    names = [name.removeprefix(PREFIX) for name, _ in _tessera_variables(environ)]
    unrecognized = [name for name in names if name not in OTHERS and name != "STORE"]
    if not unrecognized:
        return
    from tessera.core.settings import is_service_link

    known = every_name()
    for candidate in unrecognized:
        if candidate in known or _NUMBER.sub("", candidate) in known:
            continue
        port = PREFIX + re.sub(r"NAME$", "PORT", candidate)  # a Docker link sets both
        if is_service_link(port, environ.get(port, "")):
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
