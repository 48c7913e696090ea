"""Find secrets, dependency directories and scratch files in a change."""

from __future__ import annotations

import posixpath
import re
import tempfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from tessera.core.credentials.redaction import Redactor
from tessera.landing.gates.findings import Change, Finding, Rule
from tessera.repository.git.command import Git
from tessera.repository.processes.known_secrets import is_env_file
from tessera.repository.workspace.included_files import ignored_among

_PLACEHOLDER: Final = (
    r"(?i:example|placeholder|your[_-]|dummy|fake|sample|redacted|change_?me|passw|secret)|(.)\1{7}|\.\.\."
    r"|[<{$*]|%[s(]|^.{0,7}$|^[a-z_:-]+$|^[A-Z_-]+$"
)
_KEY_MATERIAL: Final = r"[A-Za-z0-9+/]{20}"
_BARE_BASE64: Final = r"(?m)^(?=[A-Za-z0-9+/]{64,70}\r?$)"  # certificates and test data have such lines too
_KEY_FILE: Final = r"(^|/)(id_(rsa|dsa|ecdsa|ed25519)|\.netrc)$|\.(p12|pfx|jks)$"
# Group 1 is the directory, which is known by its name or by a file in it.
_DIRECTORIES: Final = (
    r"(.+?/)(?:pyvenv\.cfg|CACHEDIR\.TAG|CMakeCache\.txt|\.rustc_info\.json|conda-meta/|maven-status/"
    r"|lib/python[\d.]+/site-packages/)",
    r"((?:.*?/)??(?:node_modules|bower_components|\.pnpm-store|\.venv|site-packages|__pycache__|\.[tn]ox"
    r"|\.(?:pytest|mypy|ruff)_cache|[^/]+\.(?:egg|dist)-info|\.gradle|\.m2|CMakeFiles|\.nyc_output|htmlcov"
    r"|vendor/bundle|target/(?:debug|release|classes))/)",
    r"((?:.*/)?vendor/)(?:modules\.txt|autoload\.php|[^/]+/\.cargo-checksum\.json)",
)
_SCRATCH: Final = (
    r"(?!(.*/)?(testdata|fixtures?|tests?/[^/]+)/)"
    r"(.*(\.(orig|rej|bak|tmp|log|sw[op]|pid|pyc|o|class)|~)"
    r"|(.*/)?(\.DS_Store|nohup\.out|a\.out|\.coverage|core\.\d+)|(scratch|tmp|temp)([_/].*|\.\w+))"
)


def find_secrets(changes: Sequence[Change], redactor: Redactor) -> Iterator[Finding]:
    """Yield a finding for each secret that `changes` add. Placeholders and moved secrets pass."""
    for path, before, after in changes:
        if after and not before and (is_env_file(path) or re.search(_KEY_FILE, path)):
            yield Finding(Rule.SECRET, path, evidence=after)
        text = re.sub(_BARE_BASE64, " ", after)
        for start, end in redactor.known_spans(text):
            value = text[start:end]
            if not _is_placeholder(value) and not _was_present(value, changes):
                yield Finding(Rule.SECRET, path, evidence=value)


def ignored_as_directories(git: Git, added: Collection[str], rules: Mapping[str, str]) -> set[str]:
    """Return those of the paths `added` that git would ignore if they were directories, but not as they are.

    `rules` has the text of each `.gitignore` by its path. The user's private rules apply too.
    """
    with tempfile.TemporaryDirectory() as scratch:
        git = Git(git.git_dir, Path(scratch), git.env)
        for path, text in rules.items():
            Path(scratch, path).parent.mkdir(parents=True, exist_ok=True)
            Path(scratch, path).write_bytes(text.encode())
        candidates = set(added).difference(rules, ignored_among(git, added))
        for path in candidates:
            Path(scratch, path).mkdir(parents=True, exist_ok=True)
        return set(ignored_among(git, candidates))


def find_clutter(added: Collection[str], existing: Collection[str]) -> Iterator[Finding]:
    """Yield the dependency directories and scratch files among the paths `added`.

    A link or file counts as the directory whose name it has.
    A directory that the project already tracks passes, and so does a file next to others of its kind.
    """
    found = {match[1] for path in added for rule in _DIRECTORIES if (match := re.match(rule, f"{path}/"))}
    for directory in found:
        is_nested = directory.startswith(tuple(found - {directory}))
        if not is_nested and not any(path.startswith(directory) for path in existing):
            yield Finding(Rule.DEPENDENCIES, directory)
    for path in added:
        if re.fullmatch(_SCRATCH, path) and not path.startswith(tuple(found)):
            siblings = (other for other in existing if posixpath.dirname(other) == posixpath.dirname(path))
            if not any(other[-4:] == path[-4:] and re.fullmatch(_SCRATCH, other) for other in siblings):
                yield Finding(Rule.SCRATCH, path)


def _is_placeholder(secret: str) -> bool:
    if "PRIVATE KEY" in secret:
        return not re.search(_KEY_MATERIAL, secret)
    return bool(re.search(_PLACEHOLDER, secret))


def _was_present(secret: str, changes: Sequence[Change]) -> bool:
    """Return True if one of the changed files already had `secret`, perhaps with another layout."""
    return any(all(word in change.before for word in secret.split()) for change in changes)
