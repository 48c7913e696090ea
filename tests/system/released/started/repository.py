"""A repository with its store in the git directory, and a scripted agent on the PATH."""

import os
import subprocess

from tessera.team.agents.launching.programs import TESSERA
from tests.support.team.project import AGENT, IDENTITY
from tests.support.team.started_team import Team

STORE = ".git/tessera/tessera.db"


class Repository:
    def __init__(self, directory):
        self.path = directory / "project"
        self.env = {name: value for name, value in os.environ.items() if name != "TESSERA_STORE"} | IDENTITY
        self.env["XDG_STATE_HOME"] = str(directory / "xdg-state")
        self.env["SCRIPTED_SESSIONS"] = str(directory / "sessions")
        self.env["TESSERA_PORT"] = "0"

    def team(self):
        team = Team(self)
        agent = team.home / "bin" / "scripted-agent"
        agent.write_text(f"#!/bin/sh\nexec {AGENT}\n")
        agent.chmod(0o755)
        return team

    def git(self, *arguments):
        return subprocess.check_output(["git", *arguments], cwd=self.path, env=self.env, text=True)

    def run(self, *arguments):
        return subprocess.check_output([*TESSERA, *arguments], cwd=self.path, env=self.env, text=True)
