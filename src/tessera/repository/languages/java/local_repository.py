"""Keep the project's own builds in the user's Maven repository from the check.

`mvn install` copies a module there. A commit that no longer builds that module could then still use it. So
the check gets a repository of links to everything else. A sandbox has a private repository.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from defusedxml import ElementTree

from tessera.repository import untrusted_files
from tessera.repository.languages.check_run import CheckRun

FILE_BYTES_MAX: Final = 5_000_000
COMMITS_MAX: Final = 100  # that are searched for the modules that the project once had
_PROPERTY: Final = "-Dmaven.repo.local="
_INSTALLED: Final = "maven-metadata-local.xml"


def without_own_builds(run: CheckRun) -> dict[str, str]:
    """Create the check's repository, and return the variable that selects it, if it needs one."""
    if "pom.xml" not in run.names:
        return {}
    original = _users_repository(run)
    links = run.scratch / "maven-repository"
    is_private = original.resolve().is_relative_to(run.scratch.parent.resolve())
    if is_private or not original.is_dir() or re.search(r"\s", str(links)):  # Maven splits the variable
        return {}
    poms = [path for path in run.files if os.path.basename(path) == "pom.xml"]
    hidden = _modules([untrusted_files.read(run.worktree, path, FILE_BYTES_MAX) or b"" for path in poms])
    neighbors = {
        path.parent for module in hidden for path in (original / module.parent).glob(f"*/{_INSTALLED}")
    }
    if neighbors - {original / module for module in hidden}:
        hidden |= _modules(_earlier_poms(run))
    for directory in {parent for module in hidden for parent in module.parents}:
        for path in (original / directory).glob("*"):
            name = path.relative_to(original)
            if not any(module.is_relative_to(name) for module in hidden):
                untrusted_files.link(run.scratch.parent, links.relative_to(run.scratch.parent) / name, path)
    return {"MAVEN_OPTS": run.appended("MAVEN_OPTS", " ", f"{_PROPERTY}{links}")} if hidden else {}


def _users_repository(run: CheckRun) -> Path:
    home = Path(run.env.get("HOME") or Path.home())
    options = untrusted_files.read(run.worktree, ".mvn/jvm.config", FILE_BYTES_MAX) or b""
    if named := re.findall(rf"{_PROPERTY}(\S+)", f"{os.fsdecode(options)} {run.env.get('MAVEN_OPTS', '')}"):
        return run.worktree / named[-1]
    file = home / ".m2/settings.xml"
    named_path = _field(file.read_bytes(), "localRepository") if file.is_file() else ""
    return home / (named_path.replace("${user.home}", str(home)) or ".m2/repository")


def _earlier_poms(run: CheckRun) -> list[bytes]:
    """Return the POMs as they were before recent commits removed or renamed something in them."""
    log = ("log", f"-{COMMITS_MAX}", "--format=", "--raw", "--no-abbrev", "--no-renames", "--diff-filter=DM")
    changes = run.git.text(*log, "-G<artifactId>", run.commit, "--", "*pom.xml")
    blobs = set(re.findall(r"(?m)^:100\d+ \d+ (\w+)", changes))
    return [run.git.run("cat-file", "blob", blob) for blob in blobs]


def _modules(poms: list[bytes]) -> set[Path]:
    """Return the directories of a repository into which these POMs' modules would be installed."""
    names = (
        (_field(pom, "groupId") or _field(pom, "parent/{*}groupId"), _field(pom, "artifactId"))
        for pom in poms
    )
    return {
        Path(*group.split("."), artifact)
        for group, artifact in names
        if re.fullmatch(r"\w[\w.-]*:\w[\w.-]*", f"{group}:{artifact}")
    }


def _field(document: bytes, path: str) -> str:
    try:
        return str(ElementTree.fromstring(document).findtext(f"{{*}}{path}", "")).strip()
    except (ElementTree.ParseError, ValueError, LookupError):
        return ""
