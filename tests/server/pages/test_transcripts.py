"""Transcripts on a task's page."""

from __future__ import annotations

import tessera
from tests.support.team_store import SampleTeam


def test_the_task_page_shows_the_end_of_all_transcripts(service, ui_client):
    with tessera.open(str(service.store)) as store:
        team = SampleTeam(store, "recording")

        def write(token, first_number, *texts):
            entries = [{"kind": "output", "text": text} for text in texts]
            store.append_transcript("recorded", token, first_number, entries)

        team.start(store.enqueue(queue="recording", kind="code", brief={}, task_id="recorded"))
        write(1, 1, "first line", *["." * 60_000] * 10, "the end")
        write(team.take(team.hand_on("recorded")), 1, "<script>\x1b]0;title\x07\u202e")
    ui = ui_client(service.admin, "/admin")

    page = ui.get("/admin/tasks/recorded").text
    assert "first line" not in page
    assert page.index("Read from the beginning") < page.index("the end") < page.rindex("Round 1: landing")
    assert r"<script>\x1b]0;title\x07\u202e" in page
    first = ui.get("/admin/tasks/recorded/transcript")
    assert "first line" in first.text
    (later,) = (link["href"] for link in first.named("a") if "after=" in link["href"])
    assert "the end" in ui.get(f"/admin/tasks/recorded/transcript{later}").text
