"""Prevent the code under review from configuring or instructing the reviewer agent.

Agent settings and instruction files, such as `.claude/` and `AGENTS.md`, are removed from the reviewer's
worktree. Even unchanged ones are removed, because they can import or run files that the branch did change.
The prompt quotes the target branch's instructions instead.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from tessera.core.locations.store_urls import TASK_SCHEME
from tessera.repository import untrusted_files
from tessera.repository.git.command import Git
from tessera.repository.git.worktree import Worktree

CONVENTIONS_CHARS_MAX: Final = 20_000
_AGENT_FILES: Final = re.compile(
    r"\.(agents|claude|codex|cursor|gemini|opencode|qwen|env|mcp\.json|cursorrules|(gemini|qwen)ignore)"
    r"|(agents?|claude|context|gemini|qwen)(\.(local|override))?\.md|opencode\.jsonc?",
    re.IGNORECASE,
)
_STORE_VARIABLES: Final = re.compile(r"TESSERA_(?!WORKTREE|PORT_)|PGPASS|PGSERVICE")
_WORD: Final = re.compile(r"""[^\s'";|&<>()=]+""")


def isolate(worktree: Worktree, git: Git, onto: str, merged: str, command: str) -> None:
    """Clean the reviewer's worktree, so that the branch under review cannot influence the reviewer.

    Agent settings and instruction files, such as `.claude/` and `AGENTS.md`, are deleted. Files named in the
    reviewer's `command` are restored to their version on the target branch.

    `onto` is the target branch's commit, and `merged` is the trial merge that is checked out.
    """
    words = {os.path.normpath(word) for word in _WORD.findall(command)}
    named = {*words, *(str(parent) for word in words for parent in Path(word).parents)}  # may become a link
    for name in sorted(named.intersection(git.changed_files(onto, merged))):
        untrusted_files.remove(worktree.path, name)
        if git.succeeds("cat-file", "-e", f"{onto}:{name}"):
            worktree.git.run("checkout", "--quiet", onto, "--", f":(literal){name}")
    for parent, directories, files in os.walk(worktree.path):
        for name in filter(_AGENT_FILES.fullmatch, (*directories, *files)):
            untrusted_files.remove(worktree.path, Path(parent, name).relative_to(worktree.path))


def without_store() -> dict[str, str]:
    """Return environment variables that keep an agent from accessing Tessera's store.

    They point `TESSERA_STORE` at nothing and blank out credentials, which matters when there is no sandbox.
    """
    hidden = dict.fromkeys(filter(_STORE_VARIABLES.match, os.environ), "")
    return hidden | {"TESSERA_STORE": TASK_SCHEME + os.devnull}


def conventions(git: Git, commit: str) -> str:
    """Return the text of the top-level `AGENTS.md` and `CLAUDE.md` files in `commit`."""
    entries = map(str.split, git.fields("ls-tree", "-z", commit, "--", "AGENTS.md", "CLAUDE.md"))
    blobs = dict.fromkeys(blob for mode, _, blob, _ in entries if mode.startswith("100"))
    return "\n\n".join(git.text("cat-file", "blob", blob) for blob in blobs)[:CONVENTIONS_CHARS_MAX]
