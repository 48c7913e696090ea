"""`queues`, `keys`, `approvals`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera import TesseraError
from tests.cli.hints import suggested
from tests.server.running import serving


def test_define_has_an_option_for_every_setting(cli) -> None:
    """Each queue setting has an option, and the output shows the given value."""
    settings = dict(
        heartbeat_seconds=5,
        miss_limit=2,
        lease_seconds=50,
        max_attempts=4,
        backoff_base_seconds=6,
        backoff_cap_seconds=7,
        weight=8,
    )
    options = [
        word for name, value in settings.items() for word in (f"--{name.replace('_', '-')}", str(value))
    ]

    assert cli.json("queues", "define", "builds", *options, "--paused") == {
        "name": "builds",
        **settings,
        "paused": True,
    }


def test_define_again_changes_only_what_is_given(cli) -> None:
    """Redefining a queue keeps the omitted settings."""
    cli("queues", "define", "builds", "--weight", "8", "--paused")

    config = cli.json("queues", "define", "builds", "--no-paused")

    assert (config["weight"], config["paused"]) == (8, False)


def test_pause_and_resume(cli) -> None:
    """A queue is shown as paused, in JSON and in the table, until it is resumed."""
    assert cli.json("queues", "pause", "q")["paused"] is True
    assert "paused" in cli("queues", "list").stdout
    assert cli.json("queues", "resume", "q")["paused"] is False
    assert "paused" not in cli("queues", "list").stdout


def test_list_of_queues(cli) -> None:
    """The JSON list matches the API's model."""
    assert [queue["name"] for queue in cli.json("queues", "list")["queues"]] == ["q"]


def test_an_empty_list_of_queues(cli, tmp_path) -> None:
    """An empty store prints a next step instead of an empty table."""
    new = ("--store", str(tmp_path / "new.db"))
    cli("records", "put", "s", "k", "1", *new)
    assert "tessera enqueue jobs" in cli("queues", "list", *new).stdout


def test_missing_store_is_not_created(cli, tmp_path) -> None:
    """Only setup commands create a store, so a mistyped path does not look like an empty store."""
    path = tmp_path / "mistyped.db"
    for words in (
        ("counts",),
        ("queues", "list"),
        ("tasks", "list"),
        ("events",),
        ("claim", "q", "--worker", "w"),
        ("enqueue", "q", "k", "{}"),
        ("records", "list", "s"),
        ("feeds", "poll", "f"),
        ("keys", "list"),
        ("work", "q", "--worker", "w", "--", "true"),
        ("objects", "list", "nouns"),
        ("jobs", "list"),
    ):
        index = words.index("--") if "--" in words else len(words)
        rejected = cli(*words[:index], "--store", str(path), *words[index:], code=1)
        assert f"not_found: there is no store at {path}: change to the directory" in rejected.stderr
        assert not path.exists()
    cli("queues", "define", "q", "--store", str(path))
    assert cli.json("queues", "list", "--store", str(path))["queues"][0]["name"] == "q"


def test_service_address_without_a_scheme_gets_a_hint(cli) -> None:
    """A host and port are not mistaken for a file name."""
    rejected = cli("counts", "--store", "localhost:8787", code=1)
    assert "localhost:8787 looks like a service address: use http://localhost:8787" in rejected.stderr
    assert not Path("localhost:8787").exists()


def test_missing_directory_is_named(cli, tmp_path) -> None:
    """The error for a store in a missing directory names the directory."""
    rejected = cli("queues", "define", "q", "--store", str(tmp_path / "no" / "store.db"), code=1)
    assert f"the store's directory {tmp_path / 'no'} does not exist" in rejected.stderr


def test_validation_error_names_the_field(cli) -> None:
    """A validation error names the field, then what was expected."""
    rejected = cli("queues", "define", "A B", code=1)
    assert rejected.stderr.startswith("error: invalid_request: name: expected a name (up to 64 lowercase")
    rejected = cli("keys", "issue", "--days", "99", code=1)
    assert "days: must be at most 14" in rejected.stderr


def test_store_error_shows_its_code(cli) -> None:
    """A store error exits 1 with its code on stderr and nothing on stdout."""
    rejected = cli("queues", "pause", "absent", code=1)

    assert rejected.stderr.startswith("error: not_found: ")
    assert rejected.stdout == ""


def test_issue_prints_the_key_and_its_grant(cli, store) -> None:
    """`keys issue --json` prints the key and its grant, and repeats the grant's fields for scripts.

    By default a key covers all queues and holds the `read` effect class.
    """
    issued = cli.json("keys", "issue", "--name", "team")

    assert list(issued) == [
        "key",
        "grant",
        "key_id",
        "name",
        "queues",
        "kinds",
        "effect_classes",
        "scopes",
        "expires_at",
    ]
    assert issued["grant"] == cli.json("keys", "list")["keys"][0]
    assert issued["grant"].items() >= {name: issued[name] for name in list(issued)[2:]}.items()
    assert (issued["name"], issued["queues"], issued["kinds"]) == ("team", ["*"], ["*"])
    assert (issued["effect_classes"], issued["scopes"]) == (["read"], [])
    assert store.as_key(issued["key"]).queues()


def test_issue_narrows_a_key(cli) -> None:
    """Every part of a grant has an option that may be repeated."""
    issued = cli.json(
        "keys",
        "issue",
        "--queue",
        "q",
        "--queue",
        "r",
        "--kind",
        "k",
        "--effect",
        "read",
        "--effect",
        "write-internal",
        "--scope",
        "admin",
        "--scope",
        "store",
        "--days",
        "1",
    )

    assert (issued["queues"], issued["kinds"]) == (["q", "r"], ["k"])
    assert issued["effect_classes"] == ["read", "write-internal"]
    assert issued["scopes"] == ["admin", "store"]


def test_issue_warns_that_a_secret_is_shown_once(cli) -> None:
    """The secret is alone on the first line of stdout, and the warning to save it goes to stderr."""
    issued = cli("keys", "issue")

    assert " " not in issued.stdout.splitlines()[0]
    assert "cannot be shown again" in issued.stderr
    assert issued.stdout.splitlines()[0] not in cli("keys", "list").stdout


def test_issue_warns_that_queues_share_the_store(cli, store) -> None:
    assert "shared by all queues" in cli("keys", "issue", "--queue", "q", "--scope", "store").stderr
    assert "warning" not in cli("keys", "issue", "--scope", "view", "--scope", "store").stderr
    assert store.keys()[-1].scopes == ["store", "view"]


@pytest.mark.parametrize("flags", [(), ("--json",)])
def test_issue_says_that_other_queues_are_public(cli, flags) -> None:
    issued = cli("keys", "issue", "--queue", "q", *flags)

    assert "counts of all queues are public" in issued.stderr
    assert "tessera serve --no-public-status" in issued.stderr
    assert "public" not in issued.stdout
    assert "public" not in cli("keys", "issue", *flags).stderr


@pytest.mark.costly
def test_a_key_for_one_queue_is_told_how_to_cancel(cli, store, enqueue, tmp_path) -> None:
    task_id = enqueue()
    with serving(tmp_path) as service:
        url = f"http://127.0.0.1:{service.port}"
        cli.env |= {"TESSERA_STORE": url, "TESSERA_KEY": service.key(queues=["q"])}
        [hint] = suggested(cli("tasks", "cancel", task_id, code=1).stderr)
        cli(*hint)

    assert store.task(task_id).state == "cancelled"


def test_issue_warns_of_a_missing_queue(cli, store) -> None:
    """A key for a missing queue is issued with a warning. Kinds and existing queues cause none."""
    issued = cli("keys", "issue", "--queue", "q", "--queue", "absent", "--kind", "any")

    assert [line for line in issued.stderr.splitlines() if line.startswith("warning: ")] == [
        "warning: queue 'absent' does not exist yet; the key was issued anyway"
    ]
    assert store.keys()[-1].queues == ["absent", "q"]
    assert "warning" not in cli("keys", "issue").stderr


def test_a_revoked_key_is_rejected(cli, store) -> None:
    """A revoked key is rejected immediately and listed as revoked."""
    issued = cli.json("keys", "issue")

    assert cli.json("keys", "revoke", issued["key_id"])["revoked_at"] is not None
    assert "revoked" in cli("keys", "list").stdout
    assert [key["key_id"] for key in cli.json("keys", "list")["keys"]] == [issued["key_id"]]
    with pytest.raises(TesseraError) as rejected:
        store.as_key(issued["key"]).queues()
    assert rejected.value.code == "unauthorized"


def test_revoke_shows_the_key(cli) -> None:
    """Without `--json` a revoked key is shown as a table."""
    assert "revoked" in cli("keys", "revoke", cli.json("keys", "issue")["key_id"]).stdout


def test_an_empty_list_of_keys(cli) -> None:
    """A store without keys says so."""
    assert "Create one" in cli("keys", "list").stdout


def test_public_needs_an_approval(cli) -> None:
    """A `public` key is issued only with an approval."""
    grant = ("--queue", "q", "--effect", "public")
    cli("keys", "issue", *grant, code=1)
    approval = cli.json("approvals", "issue", *grant)

    issued = cli.json("keys", "issue", *grant, "--approval", approval["approval"])

    assert issued["effect_classes"] == ["public"]
    assert sorted(approval) == ["approval", "expires_at"]


def test_approval_shows_its_expiry(cli) -> None:
    """Without `--json`, the approval is alone on the first line and its expiry follows."""
    word, end = cli("approvals", "issue", "--effect", "public").stdout.splitlines()

    assert " " not in word
    assert end.startswith("Valid for one key until ")


def test_unknown_effect_is_a_usage_error(cli) -> None:
    """An unknown effect class is a usage error."""
    cli("keys", "issue", "--effect", "everything", code=2)


@pytest.mark.parametrize(
    "command",
    [
        ("claim", "reveiw", "--worker", "w"),
        ("enqueue", "reveiw", "k", "{}"),
        ("results", "reveiw"),
        ("work", "reveiw", "--worker", "w", "--", "true"),
        ("enqueue-batch", "-", "--queue", "reveiw", "--kind", "k"),
    ],
)
def test_mistyped_queue_gets_a_suggestion(cli, store, command) -> None:
    """The error for an unknown queue suggests the closest name."""
    store.define_queue("review")

    rejected = cli(*command, code=1, input='{"n": 1}').stderr

    assert "error: not_found: " in rejected
    assert "no queue reveiw: did you mean review?" in rejected
