"""The programs that tests and benchmarks run. After changing a `conda` requirement, run `make lock-tools`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

VENV = Path(__file__).parents[2] / ".venv"


@dataclass(frozen=True)
class Program:
    """A program, which installed copies of it are suitable, and where to get it otherwise."""

    commands: str  # to put on PATH, separated by spaces; the first one reports the version
    oldest: str | None = ""  # the oldest suitable version: "" accepts any, and None only the locked one
    version_option: str = "--version"
    alternatives: str = ""  # other names or absolute glob patterns under which the tests find it
    conda: str = ""  # a requirement for conda-forge
    standalone: bool = False  # runs without the dependencies that conda-forge lists
    debian: str = ""  # package names, separated by spaces


PROGRAMS = {
    "actionlint": Program("actionlint", "1.7.12", conda="actionlint", standalone=True),
    "bubblewrap": Program("bwrap", "0.8", conda="bubblewrap"),
    "caddy": Program("caddy", "2.9", conda="caddy", standalone=True),
    "chromium": Program(
        "chromium-headless-shell",
        "130",
        alternatives="chromium google-chrome",
        debian="chromium-headless-shell chromium-common fonts-liberation",
    ),
    "curl": Program("curl", "7.76", conda="curl"),
    "docker-compose": Program("docker-compose", "2.24", conda="docker-compose", standalone=True),
    "git-lfs": Program("git-lfs", "3.0", conda="git-lfs"),
    "gitea": Program("gitea", None, conda="gitea ==1.25.5", standalone=True),
    "go": Program("go", "1.21", "version", conda="go-nocgo 1.26.*"),
    "jq": Program("jq", "1.6", conda="jq"),
    "less": Program("less", conda="less"),
    "lsof": Program("lsof", conda="lsof"),
    "nano": Program("nano", conda="nano"),
    "newest-python": Program("python3.15", None, conda="python 3.15.*"),
    "node": Program("node npm npx", "22.19", conda="nodejs 24.*"),
    "oldest-git": Program("", None, conda="git ==2.31.0"),
    "openssh": Program("ssh ssh-keygen", "8.8", "-V", conda="openssh"),
    "pgbouncer": Program("pgbouncer", "1.18", debian="pgbouncer"),
    "postgres": Program(
        "initdb psql pg_dump", "15", alternatives="/usr/lib/postgresql/*/bin/initdb", conda="postgresql 17.*"
    ),
    "procps": Program("ps", conda="procps-ng"),
    "prometheus": Program("prometheus", "2.34", conda="prometheus", standalone=True),
    "redis": Program("redis-server", "6.2", conda="redis-server"),
    "tmux": Program("tmux", "3.2", "-V", conda="tmux ==3.6a"),
    "wrk": Program("wrk", debian="wrk"),
}
