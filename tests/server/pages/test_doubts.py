"""The overview counts the tasks with doubts, leads to them, and dismisses them."""

import pytest

import tessera
from tests.server.pages.page_parts import links
from tests.support.doubts import doubted_task

pytestmark = pytest.mark.costly


def test_the_overview_leads_to_doubts_and_dismisses_those_that_it_showed(service, queue, ui_client):
    def run():
        with tessera.open(str(service.store)) as store:
            task_id = doubted_task(store, queue, "<i>take</i>")
        return f"/admin/tasks/{task_id}"

    first = run()
    admin = ui_client(service.key(queues=[queue], scopes=["admin"]))
    overview = admin.get("/admin")
    (listing,) = {each for each in links(overview) if each.startswith("/admin/doubts?")}
    assert "step '<i>take</i>' changed" in overview.text
    assert "Nothing needs attention" not in overview.text
    assert first in links(admin.get(listing))
    assert "Dismiss" not in ui_client(service.key(queues=[queue])).get(listing).text

    second = run()
    admin.post("/admin/doubts/dismiss", overview.form("/admin/doubts/dismiss"), 303)
    assert {first, second} & set(links(admin.get(listing))) == {second}
    admin.send("/admin/doubts", "/admin/doubts/dismiss")
    assert "Nothing needs attention" in admin.get("/admin").text
