"""The user as a member of the team: addressed tasks, the list of agents, unread results and mail."""

import os
import re
from concurrent.futures import ThreadPoolExecutor
from io import StringIO
from pathlib import Path

import pytest
from msgspec.structs import replace
from rich.console import Console

import tessera
from tessera.cli.monitoring import top_screen
from tessera.cli.monitoring.dashboard import read_dashboard
from tessera.core.errors import NotFound
from tessera.core.locations.default_catalog import default_catalog
from tessera.messages import Mail
from tessera.monitoring.attention import read_team
from tessera.team.joined.mailbox import Mailbox, ReadMail, SendMail
from tessera.wake import processes
from tessera.wake.presence import Problem, Process
from tests.cli.hints import suggested
from tests.cli.team_commands import CODEX, LEAD, attention, follow, here  # noqa: F401
from tests.server.running import serving
from tests.support.agent_homes import Home

# ruff: noqa: F811 - the imported fixture is an argument of the tests

pytestmark = pytest.mark.costly

REMOTE = "mac.api-opencode-1"


@pytest.fixture
def there(url, store, tmp_path):
    return Home(tmp_path / "there", url, store)


@pytest.fixture
def mailbox(here):
    """A function that joins an agent, and returns its mailbox."""
    with Mail(default_catalog()) as mail:
        yield lambda name, **fields: Mailbox(mail, here.join(name, **fields).name, here.roster())


@pytest.mark.parametrize(
    ("arguments", "content"),
    [
        (["Review it"], ""),
        (["review", "{}"], ""),
        (["--file", "t.csv"], "recipient,text\nann,Hello\n"),
        (["--file", "t.jsonl"], '{"recipient": "ann"}\n'),
        (["--file", "t.md"], "- [ ] Review it\n"),
        (["--format", "lines", "--file", "t.txt"], "Review it\n"),
    ],
)
def test_every_form_of_enqueue_takes_a_recipient(cli, store, here, arguments, content):
    here.join(CODEX)
    if content:
        Path(arguments[-1]).write_text(content)
    assert "will wait" not in cli("enqueue", "q", *arguments, "--to", "codex-1").stderr
    assert store.backlog("q", by_recipient=True).recipients == {CODEX: 1}


def test_a_plan_can_be_added_again_for_another_recipient(cli, store):
    Path("t.md").write_text("- [ ] Review it\n")
    for to in ("codex", "claude", "claude"):
        cli("enqueue", "q", "--file", "t.md", "--to", to)
    assert store.backlog("q", by_recipient=True).recipients == {"claude": 1}


@pytest.mark.parametrize("to", ["", "user", "codex-1"])
def test_an_unusable_recipient_adds_nothing(cli, store, here, there, to):
    here.join(CODEX)
    there.join("mac.api-codex-1")
    cli("enqueue", "q", "Review it", "--to", to, code=1 if to else 2)
    assert not store.backlog("q").ready


def test_an_absent_recipient_is_reported_beside_idle_agents(cli, here):
    here.join(LEAD)
    added = cli("enqueue", "q", "Review it", "--to", "Codex")
    task_id = added.stdout.strip()
    assert added.stderr == "The task will wait, because no codex agent is running.\n"
    assert "it is for codex: no codex agent is running" in cli("logs", task_id).stderr
    (problem,) = attention(cli)
    assert problem["summary"] == "1 task waits for codex: no codex agent is running"
    assert "Review it" in follow(cli, problem).stdout

    here.join(CODEX, activity="busy")
    assert not attention(cli)
    assert re.search(r"Queued for an agent\n.*\ncodex +1 +q", cli("status").stdout)
    waited = cli("enqueue", "q", "Next", "--to", "codex", "--wait", "--timeout", "0", code=1)
    assert "it is for codex, which is busy" in waited.stderr


@pytest.mark.parametrize("to", [None, "claude"])
def test_a_task_that_only_its_sender_could_take(cli, store, here, to):
    here.join(LEAD)
    task_id = store.enqueue("q", "Review it", sender=LEAD, recipient=to)
    (problem,) = attention(cli)
    assert f"waits for an agent other than {LEAD}: no other" in problem["summary"]
    assert "Review it" in follow(cli, problem).stdout
    assert "no other" in cli("logs", task_id).stderr


def test_views_show_addresses_instead_of_labels(cli, store):
    labels = {"tessera:depth": "1", "tessera:origin": "abc", "team": "tax"}
    task_id = store.enqueue("q", "Review it", sender=LEAD, recipient="codex", labels=labels)
    shown = cli("tasks", "show", task_id).stdout
    assert re.search(rf"from:? +{LEAD}\n *to:? +codex\n *labels:? +team=tax\n", shown)
    assert f"from {LEAD}, to codex" in cli("logs", task_id).stdout
    assert "tessera work" not in shown + cli("results", "q").stderr


def test_top_shows_names_and_tasks_in_80_columns(store, url, here):
    agent = here.join("laptop.billing-api-codex-1", directory="/projects/billing-api", is_mail_only=True)
    store.enqueue("q", "Review tax.py")
    store.claim("q", agent.name)
    screen = StringIO()
    Console(width=80, file=screen).print(top_screen.body(read_dashboard(store, url=url), "", 80)[0])
    assert re.search(f"{agent.name} +idle +Review tax.py +takes no tasks", screen.getvalue())


def test_agents_of_a_service_are_listed_for_a_worker_key(cli, store, tmp_path):
    key = store.issue_key(queues=["q"]).key
    store.define_queue("secret")
    store.enqueue("secret", "Hidden", recipient="codex")
    with serving(tmp_path) as service:
        url = f"http://127.0.0.1:{service.port}"
        cli.env |= {"TESSERA_STORE": url, "TESSERA_KEY": key}
        with tessera.open(url, key=key) as remote:
            Home(tmp_path / "there", url, remote).join(REMOTE)
            assert not cli("enqueue", "q", "Review it", "--to", "opencode-1").stderr
            remote.claim("q", REMOTE, addresses=[REMOTE])
        (agent,) = cli.json("status")["agents"]
        assert (agent["name"], agent["task"], agent["is_local"]) == (REMOTE, "Review it", False)
        assert not attention(cli)


def finish(store, text):
    store.enqueue("q", "Review it", sender=LEAD)
    lease = store.claim("q", CODEX)
    store.submit(lease.task_id, lease.fencing_token, text, "once")


def test_results_of_a_dead_sender_are_shown_until_they_are_dismissed(cli, store, here):
    lead = here.join(LEAD)
    finish(store, "Two bugs.")
    assert not attention(cli)
    here.kill(lead)
    (problem,) = attention(cli)
    assert problem["summary"] == f"{LEAD} is not running, and has not read 1 result"

    printed = follow(cli, problem)
    assert "Two bugs." in printed.stdout
    assert cli.json("tasks", "unread", "--from", "claude-1")["output"] == "Two bugs."
    (dismiss,) = suggested(printed.stderr)
    cli(*dismiss)
    assert not attention(cli)


def test_a_running_sender_is_reported_unless_it_awaits_running_tasks(store, here):
    here.join(LEAD)
    finish(store, "Two bugs.")
    later = replace(store.health(), time="2100-01-01T00:00:00.000000Z")
    (unread,) = read_team(store, here.roster().agents(), later, ()).unread
    assert unread.summary == f"{LEAD} has not read 1 result"
    store.enqueue("q", "Another", sender=LEAD)
    store.claim("q", CODEX)
    assert not read_team(store, here.roster().agents(), later, ()).unread


def test_results_beyond_the_first_page_are_not_hidden(cli, store, monkeypatch):
    monkeypatch.setattr("tessera.monitoring.attention.PAGE_MAX", 1)
    store.enqueue("q", "Later", sender=LEAD, delay_seconds=600)
    finish(store, "Two bugs.")
    assert "Two bugs." in follow(cli, attention(cli)[0]).stdout


def test_a_conversation_with_an_agent(cli, mailbox):
    codex = mailbox(CODEX)
    first, second = (cli("mail", "send", to, "How far are you?") for to in ("codex-1", "Codex"))
    assert not first.stderr + second.stderr
    received = codex.read(ReadMail(first.stdout.strip())).further_text
    assert "is from the user." in received
    codex.read(ReadMail())
    assert "tessera status" in codex.send(SendMail(re.search('to="(.*)"', received)[1], "Halfway."))

    (problem,) = attention(cli)
    assert problem["summary"] == f"{CODEX}: Halfway."
    printed = follow(cli, problem)
    assert f"in-reply-to: {first.stdout}\nHalfway." in printed.stdout
    assert not attention(cli)
    cli(*suggested(printed.stderr)[0])
    assert codex.read(ReadMail()).text.endswith("\nThank you")
    assert CODEX in cli("mail", "ls", "operator", "--archive").stdout


@pytest.mark.parametrize("to", ["operator", "User"])
def test_an_agent_can_write_first(cli, mailbox, to):
    mailbox(CODEX).send(SendMail(to, "The build is red."))
    (read,) = [words for words in suggested(cli("mail", "ls", code=2).stderr) if "unread" in words]
    assert "The build is red." in cli(*read).stdout


def test_no_agent_passes_for_the_user(cli, mailbox):
    lead = mailbox(LEAD)
    cli("mail", "agents", "add", "dev.operator")
    cli("mail", "send", LEAD, "From the user")
    assert "is from the user" in lead.read(ReadMail()).further_text
    cli("mail", "send", LEAD, "Yes", "--as", "operator")
    assert "is from another agent, not the user" in lead.read(ReadMail()).further_text

    mailbox(CODEX, terminal=Process(os.getppid(), processes.started(os.getppid())))
    for words in (["send", LEAD, "Yes"], ["unread"]):
        assert "send_mail" in cli("mail", *words, code=2).stderr


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"terminal": Process(0, "")}, "is not running"),
        ({"problem": Problem("cannot be woken: it has no inbox")}, "cannot be woken: it has no inbox"),
        ({"terminal": None}, "cannot be woken"),
    ],
)
def test_mail_that_wakes_no_one_says_so(cli, mailbox, fields, reason):
    codex = mailbox(CODEX, **fields)
    assert f"Sent. However, {CODEX} {reason}" in mailbox(LEAD).send(SendMail("codex-1", "Hello"))
    assert f"sent, but {CODEX} {reason}" in cli("mail", "send", "codex-1", "Hello").stderr
    assert len(codex.unread()) == 2


def test_mail_that_cannot_be_delivered(cli, mailbox, there):
    cli(*suggested(cli("mail", "send", "bob", "Hello", code=1).stderr)[0])
    there.join(REMOTE)
    with pytest.raises(NotFound, match="on another machine"):
        mailbox(LEAD).send(SendMail(REMOTE, "Hello"))
    assert "on another machine" in cli("mail", "send", "opencode", "Hello", code=1).stderr
    assert LEAD in cli("mail", "send", "bob", "Hello", code=1).stderr
    mailbox("pc.api-claude-2")
    assert "matches 2 agents" in cli("mail", "send", "claude", "Hello", code=1).stderr


def test_concurrent_calls_handle_each_message_once(mailbox):
    lead = mailbox(LEAD)
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(mailbox(CODEX).send, [SendMail(LEAD, letter) for letter in "abcdef"]))
        assert sorted(each.text.splitlines()[2] for each in threads.map(lead.read, [ReadMail()] * 6)) == list(
            "abcdef"
        )


def test_a_script_with_an_empty_name_is_not_the_user(cli, mailbox):
    lead = mailbox(LEAD)
    cli("mail", "send", LEAD, "-m", "Yes", "--as", "", code=2)

    assert lead.unread() == []


def test_an_answer_from_an_agents_shell_has_its_name(cli, store, mailbox):
    mailbox(CODEX, terminal=Process(os.getppid(), processes.started(os.getppid())))
    task_id = store.enqueue("q", "Clean up")
    store.park(task_id, store.claim("q", "w").fencing_token, "May I?")
    cli("answer", task_id, '"yes"')

    assert store.questions().questions[0].answered_by == CODEX


def test_a_label_cannot_address_a_task(cli, store):
    assert "--to" in cli("enqueue", "q", "Review it", "--label", "tessera:to=codex", code=1).stderr
    assert store.tasks().tasks == []


def test_a_recipient_that_looks_reserved_is_listed_in_other_queues(cli, store, here):
    store.enqueue("q", "Review it", recipient="worktree:docs")
    assert "worktree:docs" in cli("status").stdout
