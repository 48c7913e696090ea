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
    "cc": Program("cc", conda="gcc"),
    "ccache": Program("ccache", "4.7", conda="ccache"),
    "chromium": Program(
        "chromium-headless-shell",
        "130",
        alternatives="chromium google-chrome",
        debian="chromium-headless-shell chromium-common fonts-liberation",
    ),
    "cmake": Program("cmake ctest", "3.25", conda="cmake"),
    "curl": Program("curl", "7.76", conda="curl"),
    "docker-compose": Program("docker-compose", "2.24", conda="docker-compose", standalone=True),
    "git-lfs": Program("git-lfs", "3.0", conda="git-lfs"),
    "gitea": Program("gitea", None, conda="gitea ==1.25.5", standalone=True),
    "go": Program("go", "1.21", "version", conda="go-nocgo 1.26.*"),
    "gradle": Program("gradle", "9.0", conda="gradle 9.*", standalone=True),
    "jdk": Program("javac java", "17", conda="openjdk 17.*"),
    "jq": Program("jq", "1.6", conda="jq"),
    "less": Program("less", conda="less"),
    "lsof": Program("lsof", conda="lsof"),
    "maven": Program("mvn", "3.9", conda="maven 3.*", standalone=True),
    "maven-repository": Program(
        "",
        None,
        debian="libmaven-resources-plugin-java libmaven-compiler-plugin-java libmaven-jar-plugin-java "
        "libsurefire-java junit4 junit5",
    ),
    "meson": Program("meson", "1.0", conda="meson"),
    "nano": Program("nano", conda="nano"),
    "newest-python": Program("python3.15", None, conda="python 3.15.*"),
    "nextest": Program("cargo-nextest", "0.9.100", conda="cargo-nextest"),
    "ninja": Program("ninja", "1.10", conda="ninja"),
    "node": Program("node npm npx", "22.19", conda="nodejs 24.*"),
    "oldest-git": Program("", None, conda="git ==2.31.0"),
    "openssh": Program("ssh ssh-keygen", "8.8", "-V", conda="openssh"),
    "pgbouncer": Program("pgbouncer", "1.18", debian="pgbouncer"),
    "php": Program("phpunit php composer", "9.6", conda="php 8.5.*", debian="phpunit composer"),
    "postgres": Program(
        "initdb psql pg_dump", "15", alternatives="/usr/lib/postgresql/*/bin/initdb", conda="postgresql 17.*"
    ),
    "procps": Program("ps", conda="procps-ng"),
    "prometheus": Program("prometheus", "2.34", conda="prometheus", standalone=True),
    "redis": Program("redis-server", "6.2", conda="redis-server"),
    "ruby": Program("ruby bundle rake rspec", "3.1", conda="ruby 4.0.*", debian="ruby-rspec"),
    "rust": Program("cargo rustc rustdoc", "1.85", conda="rust"),
    "sccache": Program("sccache", "0.10", conda="sccache"),
    "tmux": Program("tmux", "3.2", "-V", conda="tmux ==3.6a"),
    "wrk": Program("wrk", debian="wrk"),
}
