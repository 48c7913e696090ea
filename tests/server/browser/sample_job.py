"""A lead's job, made by real MCP servers, a real supervisor and scripted agents."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tessera.team.lead.new_tasks import PER_TASK_MAX
from tests.support.team.project import AGENT, Project
from tests.support.team.started_team import Lead, Team

QUESTION = "The old export wrote dates as DD/MM/YYYY. Should the guide still describe that format?"
# An MCP server that takes its client for the named program, so that agents have their usual names.
_SERVER = """
import runpy
from tessera.team.joined.programs.agent import Agent
Agent.program = {!r}
runpy.run_module("tessera.cli.main", run_name="__main__")
"""
_EXPORT = """
if test -e export.py; then
  echo '    csv.writer(out).writerows(rows)' >> export.py; sed -i /join/d export.py
  echo 'Now uses `csv.writer`, which quotes fields as RFC 4180 requires.'
else
  printf 'import csv\\n\\n\\ndef export_csv(rows, out):\\n' > export.py
  printf '    out.writelines(",".join(row) for row in rows)\\n' >> export.py
  echo 'Adds `export_csv()`.'
fi
"""
_THEME = """
echo '@media (prefers-color-scheme: dark) { body { background: #111; color: #eee; } }' > dark.css
echo 'Adds `dark.css`, which follows the system setting.'
"""
_TESTS = "".join(f'<testcase classname="app" name="test_{number}"/>' for number in range(24))
_MAKEFILE = f"test:\n\t@echo '<testsuite>{_TESTS}</testsuite>' > report.xml\n"
_REVIEW = r"""
id=$(sed -n 's/.*{"review": "\([^"]*\)".*/\1/p' | tail -1)
decision=approve; comment="Correct, and no larger than it needs to be."
grep -qs join export.py && decision=request-changes && comment="A field that contains a comma breaks its row."
printf '{"review": "%s", "decision": "%s", "comment": "%s"}' $id $decision "$comment"
"""


@dataclass
class SampleJob:
    """The agents of the job, and the ids of its tasks by a word from their titles."""

    project: Project
    lead: Lead
    writer: Lead
    tester: Lead
    ids: dict[str, str]

    @property
    def path(self) -> str:
        """The address of the job's page."""
        return f"/admin/tasks/{self.ids['export']}/workflow"

    def grow(self, total: int) -> None:
        """Let the agents delegate and finish small tasks until the job has `total` of them."""
        left = total - len(self.ids)
        while left:
            delegate(self.lead, f"Check the translations in batch {left}", to="codex")
            lease = _claim(self.writer)
            parts = min(PER_TASK_MAX, left - 1)
            for number in range(parts):
                delegate(self.writer, f"Check page {number + 1} of batch {left}", part_of=lease["task_id"])
                use(self.tester, "submit", **_claim(self.tester), output="No mistakes.")
            self.writer.call("status")
            use(self.writer, "submit", **lease, output="All pages are correct.")
            left -= parts + 1


@contextmanager
def sample_job(directory: Path) -> Iterator[SampleJob]:
    """Build a job with two landed changes, a task with parts and a question, in `directory/store.db`."""
    project = Project(directory)
    (directory / "store.db").symlink_to(project.env["TESSERA_STORE"])
    with closing(project.store), Team(project) as team:
        review = {"name": "reviewer", "command": str(_script(team, "reviewer", _REVIEW))}
        blocks = _author(team, "sonnet", _EXPORT, 0.06), _author(team, "haiku", _THEME, 0.02)
        project.commit("Makefile", _MAKEFILE)
        landing = {"check": "make test", "junit": ["report.xml"], "strategy": "squash", "gates": True}
        team.set_up(*blocks, review, landing=landing)
        lead, writer, tester = (_join(team, name) for name in ("claude", "codex", "opencode"))
        ids = {
            "export": lead.change(title="Add CSV export", to="sonnet", review="reviewer"),
            "theme": lead.change(title="Add a dark theme", to="haiku", review="reviewer"),
        }
        for task_id in ids.values():
            assert "It has landed" in lead.result(task_id)
        ids["guide"] = delegate(lead, "Update the user guide\n\nCover **export** and the theme.", to="codex")
        lease = _claim(writer)
        ids["examples"] = delegate(writer, "Run the guide's examples", to="opencode")
        use(
            tester,
            "submit",
            **_claim(tester),
            output="All 12 run. One is slow:\n\n- `import big.csv` takes 9 s",
        )
        lead.call("tell", task_id=ids["guide"], text="Keep it to one page.")
        use(writer, "ask", **lease, question=QUESTION)
        ids["notes"] = delegate(lead, "Write the release notes", needs=[ids["guide"]])
        yield SampleJob(project, lead, writer, tester, ids)


def delegate(agent: Lead, text: str, **arguments: Any) -> str:
    """Delegate a task to a live teammate, and return its id."""
    response = agent.call("delegate", text=text, **arguments)
    found = re.search(r"elegated as (\S+)\.", response)
    assert found, response
    return found[1]


def use(agent: Lead, tool: str, **arguments: Any) -> Any:
    """Call a tool that must succeed, and return its structured result."""
    result = agent.request("tools/call", name=tool, arguments=arguments)
    assert not result.get("isError"), result
    return result.get("structuredContent")


def _script(team: Team, name: str, text: str) -> Path:
    (team.sessions / name).write_text(f"#!/bin/sh\n{text}")
    (team.sessions / name).chmod(0o755)
    return team.sessions / name


def _author(team: Team, name: str, script: str, usd: float) -> dict[str, Any]:
    steps = f"cost {usd}\nshow sh {_script(team, f'{name}.sh', script)}"
    program = _script(team, name, f"SCRIPTED_EVERY_TURN={shlex.quote(steps)} exec {AGENT}")
    return {"name": name, "program": str(program)}


def _join(team: Team, program: str) -> Lead:
    agent = team.lead(program=[sys.executable, "-c", _SERVER.format(program)])
    agent.call("peers")
    return agent


def _claim(agent: Lead) -> dict[str, Any]:
    lease = use(agent, "claim", queue="jobs")["lease"]
    return {name: lease[name] for name in ("task_id", "fencing_token")}
