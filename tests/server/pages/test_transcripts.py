"""Transcripts on a task's page."""

from __future__ import annotations

from tests.server.pages.ended_tasks import submit


def test_the_task_page_shows_the_end_of_all_transcripts(service, ui_client):
    queue = service.queue("recorded")

    def work(task_id, *texts):
        service.enqueue(queue, task_id=task_id)
        lease = service.claim(queue).json
        entries = [{"kind": "output", "text": text} for text in texts]
        fields = {"task_id": task_id, "fencing_token": 1, "first_number": 1, "entries": entries}
        assert service.post("/v1/transcripts", fields).status == 200
        submit(service, lease)

    work("recorded", "first line", *["." * 60_000] * 10, "the end")
    work("land:recorded", "<script>\x1b]0;title\x07\u202e")
    ui = ui_client(service.admin, "/admin")

    page = ui.get("/admin/tasks/recorded").text
    assert "first line" not in page
    assert page.index("Read from the beginning") < page.index("the end") < page.index("Landing")
    assert r"<script>\x1b]0;title\x07\u202e" in page
    first = ui.get("/admin/tasks/recorded/transcript")
    assert "first line" in first.text
    (later,) = (link["href"] for link in first.named("a") if "after=" in link["href"])
    assert "the end" in ui.get(f"/admin/tasks/recorded/transcript{later}").text
