"""Run `tessera` commands in the test's own process, which saves the time of a process start."""

from __future__ import annotations

import re
import shlex
import subprocess

import pytest

from tessera.cli.main import main
from tests.support.team.project import Project


class InProcess:
    """Runs commands in a project's checkout, with the project's environment."""

    def __init__(self, project: Project, capfd: pytest.CaptureFixture[str]) -> None:
        self._project = project
        self._capfd = capfd

    def run(self, *args: str, code: int = 0) -> str:
        """Run a command, assert its exit code, and return its output with that of its child processes."""
        exit_code, output = self.attempt(*args)
        assert exit_code == code, output
        return output

    def attempt(self, *args: str) -> tuple[object, str]:
        """Run a command that may fail, and return its exit code and its output."""
        self._capfd.readouterr()
        with pytest.MonkeyPatch.context() as patch:
            patch.chdir(self._project.path)
            patch.setenv("TESSERA_STORE", "")  # makes sure that the variable is restored
            patch.delenv("TESSERA_STORE")
            for name, value in self._project.env.items():
                patch.setenv(name, value)
            with pytest.raises(SystemExit) as exit_info:
                main(self._project.unconfined(args), prog_name="tessera")
        return exit_info.value.code, "".join(self._capfd.readouterr())

    def paste(self, command: str) -> str:
        """Run a command that Tessera has suggested, assert that it succeeds, and return its output."""
        program, *args = shlex.split(command)
        if program == "tessera":
            return self.run(*args)
        if program == "git":
            return self._project.git(*args)
        return subprocess.check_output(["/bin/sh", "-c", command], cwd=self._project.path, text=True)


def advice_in(output: str) -> list[str]:
    """Return the commands that an output suggests. Each follows a colon, at the end of a line."""
    return re.findall(r": ((?:tessera|git|rm) .*)$", output, re.MULTILINE)
