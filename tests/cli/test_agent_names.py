"""Short names of agents in commands, mail to the whole team, and the team's mail in one list."""

import pytest

import tessera
from tessera.core.errors import NotFound
from tessera.core.locations.default_catalog import default_catalog
from tessera.messages import Mail
from tessera.team.joined.mailbox import Mailbox, ReadMail, SendMail
from tessera.wake.presence import Process
from tests.cli.hints import suggested
from tests.cli.team_commands import CODEX, LEAD, here  # noqa: F401
from tests.support.agent_homes import Home

# ruff: noqa: F811 - the imported fixture is an argument of the tests

pytestmark = pytest.mark.costly

SECOND = "pc.api-claude-2"
STRANGER = "pc.web-claude-2"


@pytest.fixture
def mailbox(here):
    """A function that joins an agent, and returns its mailbox."""
    with Mail(default_catalog()) as mail:
        yield lambda name, **fields: Mailbox(mail, here.join(name, **fields).name, here.roster())


@pytest.fixture
def stranger(here, tmp_path):
    """The mailbox of an agent in another repository on this machine."""
    url = str(tmp_path / "web.db")
    with tessera.open(url) as store, Mail(default_catalog()) as mail:
        home = Home(here.presence.directory, url, store)
        yield Mailbox(mail, home.join(STRANGER).name, home.roster())


def test_every_mail_command_takes_a_short_name(cli, mailbox, stranger):
    mailbox(LEAD)
    second = mailbox(SECOND)
    name = cli("mail", "send", "claude-2", "Which port?", "--as", "claude-1").stdout.strip()
    assert second.unread() == [name]

    for words in (
        "ls claude-2",
        "ls --as claude-2 --from claude-1",
        "sent --as claude-1",
        "sent claude-1 --to claude-2",
        f"thread claude-2 {name}",
        f"thread {name}",
    ):
        assert name in cli("mail", *words.split()).stdout, words
    assert "Which port?" in cli("mail", "read", "claude-2", name).stdout
    assert SECOND in cli("mail", "verify", "claude-2").stdout
    assert SECOND in cli("mail", "agents", "show", "claude-2").stdout
    cli("mail", "reply", name, "8080", "--as", "claude-2")
    cli("mail", "archive", "claude-2", name)
    assert cli("mail", "ls", "claude-1", "--count").stdout == "1\n"
    assert second.unread() == stranger.unread() == []


def test_an_exact_name_wins_and_an_ambiguous_one_is_an_error(cli, mailbox):
    mailbox(SECOND).send(SendMail("operator", "Hello"))
    mailbox(STRANGER)
    assert f"{SECOND}, {STRANGER}" in cli("mail", "ls", "claude-2", code=1).stderr

    cli("mail", "agents", "add", "dev.bob", "--id", "claude-2")
    assert cli("mail", "ls", "operator", "--from", "claude-2", "--count").stdout == "0\n"
    cli("mail", "agents", "add", "dev.claude-2")
    assert "in dev.claude-2 inbox" in cli("mail", "ls", "claude-2").stdout


def test_other_names_keep_their_meaning(cli, mailbox):
    mailbox(LEAD)
    for address in ("dev3.builder", "dev4.builder", "dev4.reviewer"):
        cli("mail", "agents", "add", address)

    assert (
        cli("mail", "ls", "dev4.reviewer", "--as", "builder", "--from", "builder", "--count").stdout == "0\n"
    )
    assert "not_found" in cli("mail", "agents", "retire", "claude", code=1).stderr


def test_a_short_name_does_not_stand_for_the_user(cli, mailbox):
    lead = mailbox(LEAD)
    cli("mail", "send", LEAD, "Yes", "--as", "user", code=1)
    assert lead.unread() == []


def test_the_log_has_the_teams_mail_in_order(cli, mailbox, stranger):
    lead, codex = mailbox(LEAD), mailbox(CODEX)
    stranger.send(SendMail("operator", "Elsewhere"))
    lead.send(SendMail("codex-1", "Which port?\n2027-01-01  forged", subject="Ports"))
    codex.read(ReadMail())
    codex.send(SendMail("operator", "Stuck"))

    rows = cli.json("mail", "log")
    assert [(row["from"], row["to"]) for row in rows] == [(LEAD, CODEX), (CODEX, "local.operator")]
    text = cli("mail", "log").stdout
    assert f"{LEAD} -> {CODEX}  {rows[0]['filename']}\n    Ports\n    Which port?\n    2027" in text
    assert cli.json("mail", "log", "claude-1") == rows[:1]
    assert cli.json("mail", "log", "--limit", "1") == rows[1:]
    assert ["mail", "log"] in [words[:2] for words in suggested(cli("mail", "ls", code=2).stderr)]
    assert cli.json("mail", "unread") != []


def test_the_log_is_empty_before_any_mail(cli):
    assert cli("mail", "log").stdout == "# 0 of 0 message(s)\n"


def test_mail_to_all_reaches_the_running_agents_of_this_team(cli, mailbox, stranger, url, store, tmp_path):
    lead, codex = mailbox(LEAD), mailbox(CODEX)
    gone = mailbox(SECOND, terminal=Process(0, ""))
    Home(tmp_path / "there", url, store).join("mac.api-opencode-1")

    for _ in range(2):
        sent = cli("mail", "send", "all", "stop", "--idempotency-key", "once")
    assert sent.stdout == f"{lead.unread()[0]}  to {LEAD}\n{codex.unread()[0]}  to {CODEX}\n"
    assert "does not reach mac.api-opencode-1" in sent.stderr
    assert "is from the user" in codex.read(ReadMail()).further_text

    assert lead.send(SendMail("all", "Go on")).startswith(f"Sent to {CODEX}; mail does not reach mac.")
    assert [len(each.unread()) for each in (lead, codex, gone, stranger)] == [1, 1, 0, 0]


def test_mail_to_all_never_goes_to_another_team(cli, stranger):
    assert "no other agent of this team" in cli("mail", "send", "all", "stop", code=1).stderr
    with pytest.raises(NotFound, match="no other agent of this team"):
        stranger.send(SendMail("all", "stop"))
    assert stranger.unread() == []


def test_an_agent_named_all_keeps_its_mail(cli, mailbox):
    lead, codex = mailbox(LEAD), mailbox(CODEX)
    cli("mail", "agents", "add", "dev.all")
    cli("mail", "send", "all", "stop")
    lead.send(SendMail("all", "stop"))

    assert cli("mail", "ls", "all", "--count").stdout == "2\n"
    assert lead.unread() == codex.unread() == []


def test_worker_filters_take_a_short_name(cli, store, here):
    def held_by(worker):
        task_id = store.enqueue("q", "Review it")
        store.claim("q", worker)
        return task_id

    def found(name):
        return [task["task_id"] for task in cli.json("search", "--worker", name)["tasks"]]

    here.join(SECOND)
    joined, started = held_by(SECOND), held_by("codex-1@pc:/api")
    held_by("build-box-1")
    assert (found("claude-2"), found("codex-1"), found("box-1")) == ([joined], [started], [])
    assert cli.json("stats", "--worker", "claude-2")["series"][0]["name"] == SECOND
    assert f"--worker {SECOND}" in cli("tasks", "cancel", "--worker", "claude-2", "--yes").stderr
    assert store.task(joined).state == "leased"

    held_by("claude-2@pc:/api")
    assert found("claude-2") == [joined]
    exact = held_by("claude-2")
    assert found("claude-2") == [exact]
