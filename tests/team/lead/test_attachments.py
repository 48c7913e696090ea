"""A lead attaches files to a task, and chooses its effort."""

import os
import re
from base64 import b64encode
from types import SimpleNamespace

import pytest

import tessera
from tessera.changes import attachments
from tessera.changes.assignments import Assignment
from tessera.core.errors import Forbidden
from tessera.core.names import TEAM_QUEUE
from tessera.landing.lifecycle import attached_files
from tessera.mcp.declarations import Caller, FormReply
from tessera.repository.config import Agents, Fallback, Review
from tessera.team.agents.launching.choices import choices_of
from tessera.team.joined.terminal import Terminal
from tessera.team.lead import outside_files
from tessera.worker import Failed
from tests.support.team.started_team import SCRIPTED
from tests.support.waiting import until

LANDING = {"check": "true"}
COPIES = '"$(git config core.excludesFile | sed s/ignore$//)"attachments/*'  # a glob for their directories


@pytest.fixture
def store(tmp_path):
    with tessera.open(tmp_path / "own.db") as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id="t")
        yield store


def test_the_last_version_of_each_file_follows_a_retry(store):
    image = attachments.file_with("a.png", os.urandom(attachments.PART_BYTES * 21))
    files = [image, attachments.file_with("empty", b""), attachments.file_with("log", b"new")]
    attachments.send(store, "t", [attachments.file_with("log", b"old")])
    attachments.send(store, "t", files)
    count = store.task_messages("t").last
    attachments.send(store, "t", files)
    store.cancel("t")
    retry = store.requeue_tasks(["t"]).requeued["t"]

    assert set(attachments.latest(attachments.received_by(store, retry))) == set(files)
    assert store.task_messages(retry).last == count
    assert attachments.without_files(store.task_messages(retry)) is None


def test_files_are_exported_and_erased_with_their_task(store, tmp_path):
    file = attachments.file_with("log", b"private" * 30_000)
    attachments.send(store, "t", [file])

    with tessera.open(tmp_path / "copy.db") as copy:
        copy.import_lines(store.export())
        assert attachments.received_by(copy, "t") == [file]
    store.cancel("t")
    store.erase_tasks(["t"])

    assert not any(b64encode(b"private" * 3) in path.read_bytes() for path in tmp_path.glob("own.db*"))


def test_an_agent_waits_for_its_files_and_never_starts_without_them(store):
    file = attachments.file_with("log", b"text")
    assignment = Assignment(attachments=(file.attachment,))

    with pytest.raises(Failed, match="interrupted: log"):
        attached_files.read(store, "t", assignment, SimpleNamespace(sleep=lambda _: None))
    uploading = SimpleNamespace(sleep=lambda _: attachments.send(store, "t", [file]))
    assert attached_files.read(store, "t", assignment, uploading) == [file]


def test_one_dialog_asks_about_all_files_and_its_reply_allows_no_others(store):
    session = SimpleNamespace(name="lead", store=lambda: store, terminal=lambda: Terminal(80, 24, 10))
    paths = ["/data/ann/a.png", "/data/ann/b\n.png"]
    with pytest.raises(outside_files.DialogNeeded) as needed:
        outside_files.require_consent(session, Caller(takes_forms=True), paths, "Compare")
    ((key, form),) = needed.value.forms.items()

    def call(answer, paths=paths):
        caller = Caller(takes_forms=True, replies={key: FormReply("accept", {"answer": answer})})
        return outside_files.require_consent(session, caller, paths, "Compare")

    assert form["message"] == "/data/ann/a.png\n/data/ann/b\\n.png"
    assert call("allow") is None
    with pytest.raises(outside_files.DialogNeeded):
        call("allow", ["/data/ann/other.png"])
    with pytest.raises(Forbidden, match="has refused"):
        call("refuse")
    with pytest.raises(Forbidden, match="must first allow"):
        call("decide later")


@pytest.mark.costly
def test_attached_files_reach_every_round_and_are_never_committed(team, project):
    project.commit(".gitignore", "*.log")
    project.write("app.log", "first crash")
    project.write("notes.txt", "new notes")
    team.set_up(landing=LANDING)
    lead = team.lead()

    steps = (f"sh grep -c first {COPIES}/app.log > size; git add -Af {COPIES} || true", "prompt")
    task_id = lead.change(*steps, title="Fix app.log, see notes.txt", files=["app.log", "notes.txt"])
    project.write("app.log", "overwritten after the call")
    lead.result(task_id)
    prompt = project.outputs(task_id)[0]["answer"]
    project.write("more.log", "second crash")
    text = f"More\nsh cat {COPIES}/*.log | grep -c crash > count"
    lead.call("tell", task_id=task_id, text=text, files=["more.log"])
    lead.result(task_id)
    copier = lead.change(f"sh cp {COPIES}/more.log copy.txt", title="Copy", files=["more.log"])

    assert re.search(r"- app\.log: /\S+/app\.log\n- notes\.txt: /", prompt)
    assert not re.search(r"- (app.log|notes.txt)\n", prompt)  # as files that it lacks
    assert project.git("show", "main:size").strip() == "1"
    assert project.git("show", "main:count").strip() == "2"
    assert "copies of attached files" in lead.until(copier, "copies of attached files|done by")
    assert not {"app.log", "notes.txt", "copy.txt"} & set(
        project.git("ls-tree", "--name-only", "main").split()
    )


@pytest.mark.costly
def test_a_file_outside_the_checkout_needs_the_user_once_for_each_call(team, project):
    mock = team.home / "mock.png"
    mock.write_text("blue button")
    team.set_up()
    lead = team.lead()

    response = lead.call(
        "delegate", text=f"Compare the page with {mock}\nsay Looking\nthink", worktree="read"
    )
    task_id = re.search(r"as (\S+)\.", response)[1]
    until((team.sessions / "thinking").exists)
    message = {"task_id": task_id, "text": f"Here\nshow cat {COPIES}/mock.png", "files": [str(mock)]}
    asking = lead.error("tell", **message)
    question_id = re.search(r"tessera answer (\w+) allow", asking)[1]

    assert f"outside the checkout:\n> {mock}\nIf it needs one of them, attach it now" in response
    assert lead.error("tell", **message) == asking
    assert "only a person" in lead.error("answer", question_id=question_id, answer="allow")
    assert str(mock) in project.store.question(question_id).question
    assert attachments.received_by(project.store, task_id) == []
    project.store.answer(question_id, "allow")
    assert "Attached:" in lead.call("tell", **message)
    assert "> blue button" in lead.result(task_id)
    again = lead.error("tell", **message)
    assert "must first allow" in again
    assert question_id not in again
    assert "only a worktree task" in lead.error("delegate", text="Look", files=[str(mock)])


@pytest.mark.costly
def test_a_leads_effort_overrides_the_settings_and_lasts(team, project):
    team.set_up({**SCRIPTED, "effort": "high"})
    lead = team.lead()
    show = "show echo effort=$SCRIPTED_EFFORT"

    refusal = lead.error("delegate", text="Look", worktree="read", effort="extreme")
    assert "effort: extreme is not available.\nscripted: low, high" in refusal
    assert "no choice of effort" in lead.error(
        "delegate", text="A", worktree="read", model="small", effort="low"
    )
    assert "Set worktree" in lead.error("delegate", text="Look", effort="low")
    assert not project.store.tasks(TEAM_QUEUE).tasks

    task_id = lead.start(show, effort="low")
    assert "> effort=low" in lead.result(task_id)
    lead.call("tell", task_id=task_id, text=f"Again\n{show} again")
    assert "> effort=low again" in lead.result(task_id)
    assert lead.ask(show) == "effort=high"


def test_an_effort_stays_with_its_model():
    fallback = (Fallback(account="other"), Fallback(model="small"), Fallback(effort="high"))
    choices = choices_of(Agents("claude", effort="low", fallback=fallback))

    assert [choice.effort for choice in choices] == ["low", "low", None, "high"]
    assert len({choice.key for choice in choices}) == 4
    assert choices_of(Review(program="codex", effort="high").agent)[0].effort == "high"
