"""What counts as delivered, with and without gates."""

from __future__ import annotations

import pytest

from tessera.plans.identity import SOURCE
from tessera.repository.git.source_code import Edit, classify
from tests.support.team.cli_runner import InProcess
from tests.support.team.landings import submitted
from tests.support.team.project import AGENT, Project
from tests.support.team.shell_workers import QUEUE, Workers

pytestmark = pytest.mark.costly


TODO = "echo '# TODO: implement' >> tax.py"
CODE = "echo 'rate = 1' > tax.py"
PLAN = {SOURCE: {"id": "a", "file": "PLAN.md", "title": "", "section": ""}}


@pytest.mark.parametrize(
    ("path", "before", "after", "expected"),
    [
        ("a.py", "x = 1", "x = 1  # TODO\n\n# more\n", Edit.COMMENTS),
        ("a.ts", "f();\n", "/* a\n b */\nf(); // c\n", Edit.COMMENTS),
        ("a.c", "int a;\nint b;\n", "int a; // c\nint b;\n", Edit.COMMENTS),
        ("a.go", "", "// TODO\n", Edit.COMMENTS),
        ("a.rs", "fn a() {}\n", "// TODO\nfn a() {}\n", Edit.COMMENTS),
        ("a.sql", "select 1;\n", "-- TODO\nselect 1;\n", Edit.COMMENTS),
        ("a.html", "<p>\n", "<p>\n<!-- TODO -->\n", Edit.COMMENTS),
        ("a.md", "- [ ] Tax\n", "- [x] Tax\n<!-- later -->\n", Edit.COMMENTS),
        ("a.py", "x = '# a'\n", "x = '# b'\n", Edit.CODE),
        ("a.py", "if a:\n  b\nc\n", "if a:\n  b\n  c\n", Edit.CODE),
        ("a.py", "f()\n", "# f()\n", Edit.CODE),
        ("a.c", "#include <a.h>\n", "#include <b.h>\n", Edit.CODE),
        ("a.sh", "#!/bin/sh\n", "#!/bin/bash\n", Edit.CODE),
        ("a.md", "", "# Tax\n", Edit.OTHER),
        ("__init__.py", "", "", Edit.OTHER),
    ],
)
def test_comments_are_told_from_code(path: str, before: str, after: str, expected: Edit) -> None:
    assert classify(path, before.encode(), after.encode()) is expected


@pytest.mark.parametrize(
    ("scripts", "reason"),
    [
        (["echo '- [x] Add tax (done)' > PLAN.md"], "or the plan"),
        ([f"{TODO}; echo '- Tax' > CHANGELOG.md"], "only comments"),
        ([f"{CODE}; echo Tax >> README", "rm tax.py"], "withdrew"),
    ],
    ids=["tick", "comment", "withdrawn"],
)
def test_a_diff_without_substance_needs_acceptance(
    project: Project, workers: Workers, cli: InProcess, scripts: list[str], reason: str
) -> None:
    project.commit("PLAN.md", "- [ ] Add tax")
    tip = project.git("rev-parse", "main")
    project.store.enqueue(queue=QUEUE, kind="code", brief=PLAN, task_id="a", title="Add tax")
    workers.scripts("a", *scripts)
    assert "needs acceptance" in workers.drain(gates=True, check="! grep -s rate *.py")
    assert reason in project.store.questions(open=True).questions[0].question
    cli.run("answer", "a", "refuse")
    assert "will not land" in workers.drain(gates=True)
    assert project.git("rev-parse", "main") == tip


def test_accepted_comments_land_even_after_a_conflict(
    project: Project, workers: Workers, cli: InProcess
) -> None:
    workers.task("a", TODO, f"{CODE}; {TODO}")
    workers.drain(gates=True)
    project.commit("tax.py", "rate = 1")
    cli.run("accept", "a")
    workers.drain(gates=True)
    assert project.git("show", "main:tax.py") == "rate = 1\n# TODO: implement"


@pytest.mark.parametrize(("script", "gates"), [(TODO, False), ("echo Tax >> README", True)])
def test_other_changes_land_without_a_question(
    project: Project, workers: Workers, script: str, gates: bool
) -> None:
    workers.task("a", script)
    assert "landed: Do a" in workers.drain(gates=gates)


@pytest.mark.parametrize("gates", [False, True])
def test_an_agent_without_mcp_needs_a_report_only_with_gates(
    project: Project, workers: Workers, gates: bool
) -> None:
    project.env["SCRIPTED_WITHOUT_MCP"] = "1"
    project.task("a", "write notes 1", "stop I wrote the notes.")
    messages = workers.work({"gates": gates}, program=AGENT)
    assert ("without a report" if gates else "counts as success") in messages
    assert project.store.code_change("a").change.phase == ("working" if gates else "landing")


def test_without_gates_the_exit_code_of_a_command_decides(project: Project, workers: Workers) -> None:
    workers.sections = {"is_supervised": True}
    workers.task("a", "echo Deployed.")
    workers.task("b", "touch b", depends_on=["a"])
    assert "landed: Do b" in workers.drain()
    assert not project.store.questions().questions


def test_a_report_can_carry_a_justification(project: Project, workers: Workers) -> None:
    project.task("a", "write a 1", "justify The feature is gone.")
    workers.work(program=AGENT)
    assert submitted(project, "a")["justification"] == "The feature is gone."
