"""A repository in which `tessera init` runs."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest
from click.testing import CliRunner

from tessera.cli.main import main
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.team.setup import detection
from tests.support.team.project import IDENTITY


class Repository:
    """The current directory, as a repository in which `tessera init` runs in this process."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.git("init", "--quiet", "--initial-branch=main")

    def git(self, *args: str) -> str:
        return subprocess.run(["git", *args], capture_output=True, text=True, check=True).stdout

    def write(self, files: Mapping[str, str]) -> None:
        for name, text in files.items():
            (self.path / name).parent.mkdir(parents=True, exist_ok=True)
            (self.path / name).write_text(text)

    def commit(self, files: Mapping[str, str]) -> None:
        self.write(files)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--no-gpg-sign", "-m", "Add files")

    def init(self, *args: str, code: int = 0, agent: str | None = "sh") -> str:
        result = CliRunner().invoke(main, ["init", *(["--agent", agent] if agent else []), *args])
        assert result.exit_code == code, result.output
        return result.output

    @property
    def settings(self) -> config.TeamConfig:
        return config.read(self.path / config.FILE)

    @property
    def whole_setup(self) -> str | None:
        """The detected commands, before they are split into `install` and `setup`."""
        detected = detection.detect(Checkout(self.path, real_runtime()))
        workspace = self.settings.workspace
        assert (workspace.install, workspace.setup) == (detected.install, detected.setup)
        return detection._as_one((each.directory, each.setup) for each in detected.toolchains)


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Repository:
    for name, value in (IDENTITY | {"XDG_STATE_HOME": str(tmp_path / "state")}).items():
        monkeypatch.setenv(name, value)
    for name in ("UV_DEFAULT_INDEX", "UV_INDEX_URL"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return Repository(tmp_path / "project")
