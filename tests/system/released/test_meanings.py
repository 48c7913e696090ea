"""The upgrade stores the meanings that the earliest releases gave to questions and notes by their wording."""

from contextlib import closing

import pytest

import tessera
from tests.support import raw_sql
from tests.system.released.changes.old_team import execute

COMMAND = "echo 'naïve\\n;' -- alter table missing; create table more (a) ?"
AS_WRITTEN_THEN = (
    "update questions set purpose = null, subject = null, closed_as = null",
    "update notes set kind = null",
    "alter table briefs drop column layout",
    "alter table inbox drop column layout",
    "alter table queues drop column pinned_settings",
    "alter table tasks drop column app_attempts",
    "alter table workers drop column announced_versions",
    "alter table tasks drop column own_uses",
    "alter table workers drop column only_addressed",
    "drop table code_changes",
    "drop table code_rounds",
    "delete from migrations where version >= 53",
)


@pytest.mark.costly
def test_markers_become_columns(url):
    with tessera.open(url) as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id="t")
        store.claim("q", "w")
        store.ask(
            "t", 1, f"May the agent execute this? {COMMAND}", answer_schema={"enum": ["allow", "refuse"]}
        )
        idle = store.ask("t", 1, "Idle.", answer_schema={"$comment": "blocked:idle 9"})
        store.answer(idle.question_id, "gone", worker="Tessera (no longer blocked)")
        store.ask("t", 1, "Tea?")
        for text in ('The answer "always" to question q_1 is revoked.', "The issue is odd."):
            store.note(text, "t")
        store.note("Use tabs.", "t", worker="ann (person)")
    execute(url, "drop trigger route_kept" + (" on tasks" if url.startswith("postgres") else ""))
    execute(url, *AS_WRITTEN_THEN)

    with tessera.open(url) as store:
        questions = store.questions("t").questions
        notes = store.notes("t").notes
        assert store.verify().findings == []

    assert [(each.purpose, each.subject, bool(each.withdrawn_at)) for each in questions] == [
        ("permission", {"action": "execute", "what": COMMAND}, False),
        ("problem", {"kind": "idle", "seconds": "9"}, True),
        ("general", {}, False),
    ]
    assert [(each.kind, each.subject) for each in notes] == [
        ("revocation", "q_1"),
        ("general", None),
        ("message", None),
    ]


def test_an_ordinary_note_states_its_kind(tmp_path):
    """A node of 0.8 reads the wording of a note without a kind."""
    url = str(tmp_path / "store.db")
    with tessera.open(url) as store:
        store.define_queue("q")
        store.note("The issue was closed or lost its label.", queue="q", worker="ann (person)")
    with closing(raw_sql.connect(url)) as raw:
        assert list(raw.execute("select kind from notes")) == [("general",)]
