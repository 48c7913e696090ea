"""Find out whether an agent program asks its user before it runs a command that decides for them.

`tessera team` writes such rules for Claude Code and opencode. Codex has none, so its shell can never decide.
"""

from __future__ import annotations

from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.opencode import OPENCODE
from tessera.agent_programs.record import table
from tessera.core.documents.agent_files import json_object
from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import Repository, repository_of
from tessera.team.setup.set_up_record import CHECKOUT_FILES

PATTERNS: Final = ("*tessera *answer *", "*tessera accept *", "*tessera review *", "*tessera resume *")
CLAUDE_FILE: Final = Path(".claude/settings.local.json")
# These match the shell tools of versions 1 and 2. Without `*`, they would replace the user's `"bash": "ask"`.
OPENCODE_SHELLS: Final = ("bash*", "shell*")


def asks_before(program: str, command: str, directory: Path) -> bool:
    """Return True if the settings of the repository in `directory` make `program` ask about `command`."""
    repository = repository_of(directory)
    patterns = [each for each in PATTERNS if fnmatchcase(command, each)]
    with suppress(InvalidRequest, OSError):  # the program cannot read such a file either
        return repository is not None and any(_has_rule(program, repository, each) for each in patterns)
    return False


def _has_rule(program: str, repository: Repository, pattern: str) -> bool:
    if program == CLAUDE.name:
        permissions = table(json_object(repository.main / CLAUDE_FILE), "permissions")
        return f"Bash({pattern})" in (permissions.get("ask") or ())
    if program == OPENCODE.name:
        settings = json_object(repository.root / CHECKOUT_FILES[program])
        return all(table(settings, "permission", shell).get(pattern) == "ask" for shell in OPENCODE_SHELLS)
    return False
