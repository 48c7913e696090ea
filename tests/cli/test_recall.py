"""The `nouns` and `reflex` commands."""

from __future__ import annotations


def test_search_show_and_read(cli, store) -> None:
    """`search` prints ref, score, title and summary, `show` lists versions, and `read` prints a slice."""
    store.put_object("nouns", "k.md", b"# Signing keys\n\nRotate them monthly.", content_type="text/markdown")
    store.put_record("facts", "k", {"title": "Keys", "n": 1})
    output = cli("nouns", "search", "rotate keys").stdout
    assert output.splitlines()[0] == "nouns/k.md  bucket  1.00  Signing keys  (36 bytes)"
    assert "    Rotate them monthly." in output
    assert "facts/k" in output
    assert "No matches." in cli("nouns", "search", "zebra").stdout
    only = cli.json("nouns", "search", "keys", "--among", "facts", "--limit", "5")["nouns"]
    assert [noun["ref"] for noun in only] == ["facts/k"]
    assert cli.json("nouns", "search", "keys", "--bucket", "nouns")["nouns"][0]["bucket"] == "nouns"

    assert "facts/k  store  " in cli("nouns", "search", "keys").stdout
    assert "buckets define" in cli("nouns", "search", "keys", "--bucket", "nosuch", code=1).stderr

    output = cli("nouns", "show", "nouns/k.md").stdout
    assert "text/markdown" in output
    assert "36 bytes" in output
    assert cli.json("nouns", "show", "facts/k", "--home", "store")["versions"][0]["version"] == 1
    output = cli("nouns", "read", "nouns/k.md", "--first", "2", "--length", "7")
    assert (output.stdout, output.stderr) == ("Signing\n", "More: --first 9\n")
    assert cli("nouns", "read", "facts/k", "--version", "1").stdout == '{"n":1,"title":"Keys"}\n'
    assert "not_found" in cli("nouns", "show", "facts/absent", code=1).stderr
    assert "ref:" in cli("nouns", "read", "facts", code=1).stderr


def test_control_characters_are_escaped(cli, store) -> None:
    """Control characters in titles and text are not printed raw."""
    store.put_record("s", "k", {"title": "bell \x07 \x1b[2J", "body": "found\x1b]0;x\x07"})
    for output in (cli("nouns", "search", "found").stdout, cli("nouns", "read", "s/k").stdout):
        assert "\x1b" not in output
        assert "\x07" not in output


def test_matches_are_dated_and_null_retires_a_reflex(cli, store) -> None:
    saved = cli.json("reflex", "learn", "rotate", "rotate keys", "1")["created_at"]
    store.define_queue("q", max_attempts=1)
    store.enqueue(queue="q", kind="rotate", brief={}, task_id="old")
    store.submit(store.claim("q", "w").task_id, 1, None, "i", ok=False, error="no such key")
    reflexes, dead = cli("reflex", "match", "rotate keys").stdout.split("Similar failed tasks:")
    assert saved[:10] in reflexes
    assert store.get_record("negative.knowledge", "old").created_at[:10] in dead
    cli("records", "put", "tessera.reflexes", "rotate", "null", "--expected-version", "1")
    assert "No matching reflexes" in cli("reflex", "match", "rotate keys").stdout


def test_learn_and_match(cli, store) -> None:
    """A learned step matches exact and similar queries, and similar dead tasks are listed below it."""
    assert "No matching reflexes" in cli("reflex", "match", "rotate keys").stdout
    cli("reflex", "learn", "rotate", "rotate the signing keys", '{"run": "make rotate"}')
    output = cli("reflex", "match", "Rotate the signing keys").stdout
    assert "exact" in output
    assert '{"run":"make rotate"}' in output
    store.define_queue("q", max_attempts=1)
    store.enqueue(queue="q", kind="rotate", brief={})
    store.submit(store.claim("q", "w").task_id, 1, None, "i", ok=False, error="no such key")
    output = cli("reflex", "match", "rotate").stdout
    assert "Similar failed tasks:" in output
    assert "no such key" in output
    assert cli.json("reflex", "match", "rotate", "--limit", "1")["warnings"][0]["score"] == 1
    cli("reflex", "learn", "rotate", "rotate", "2", "--expected-version", "1")
    assert cli.json("reflex", "match", "rotate")["matches"][0]["step"] == 2
    assert "TRIGGER" in cli("reflex", "learn", "empty", " ", "1", code=1).stderr
    assert "version_conflict" in cli("reflex", "learn", "rotate", "x", "1", code=1).stderr
