"""A stand-in for git-crypt: a required filter that reads its key from each worktree's own git directory."""

from __future__ import annotations

from tests.support.team.project import Project

_READ_KEY = 'key=$(cat "$(git rev-parse --git-dir)/git-crypt/keys/default")'


def init(project: Project) -> None:
    """Create a key and configure the filter, as `git crypt init` does. The cipher is ROT13."""
    project.write(".git/git-crypt/keys/default", "n-za-m")
    for name, value in {
        "filter.git-crypt.clean": rf"{_READ_KEY} && printf '\0GITCRYPT\0' && tr a-z $key",
        "filter.git-crypt.smudge": f"{_READ_KEY} && tail -c +11 | tr $key a-z",
        "filter.git-crypt.required": "true",
        "diff.git-crypt.textconv": "cat",  # git passes it the decrypted file
    }.items():
        project.git("config", name, value)
