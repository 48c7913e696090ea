"""The public status board at `/board`."""

from __future__ import annotations

import gzip
import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest

import tessera
from tests.server.pages.ui_client import Page, UiClient
from tests.server.running import RunningService, serving

UiClientFactory = Callable[..., UiClient]
QUEUES = 200
BYTES_MAX = 50 << 10


def cells(page: str, queue: str) -> list[str]:
    """Return the cells of a queue's row."""
    row = re.search(rf'<tr><th scope="row"><a href="[^"]*">{queue}</a></th>(.*?)</tr>', page, re.DOTALL)
    return re.findall(r"<td>(.*?)</td>", row[1], re.DOTALL)


def test_the_board_matches_the_counts(own_service: RunningService) -> None:
    """Without a key, the board shows each queue's counts, oldest ready task and expired leases."""
    queue = own_service.queue("q", max_attempts=1)
    for _ in range(9):
        own_service.enqueue(queue)
    for number in range(3):
        lease = own_service.claim(queue).json
        body = {"task_id": lease["task_id"], "fencing_token": 1, "ok": number > 0, "error": None}
        body |= {} if number else {"error": "no"}
        own_service.post("/v1/tasks/submit", body, headers={"idempotency-key": f"k{number}"})
    own_service.claim(queue)
    own_service.post("/v1/tasks/cancel", {"task_id": own_service.enqueue(queue), "reason": "r"})
    ui = UiClient(own_service)
    row = cells(ui.http.get("/board").text, queue)
    ui.close()
    counts = own_service.get("/v1/counts").json["queues"][queue]

    assert [re.sub(r"\D", "", cell) for cell in row[:6]] == [str(number) for number in counts.values()]
    assert list(counts.values()) == [5, 1, 0, 2, 1, 1]
    assert re.fullmatch(r"\d s", row[6])


def test_charts_cover_the_last_hour(tmp_path: Path) -> None:
    """Charts cover all tasks completed in the last hour, including by other processes. Idle queues have none.

    Requeued and dismissed tasks are not counted as dead.
    """

    def work(store: tessera.Tessera, *outcomes: bool) -> list[str]:
        """Run tasks to success or failure, and return their ids."""
        store.enqueue_batch({"queue": "busy", "kind": "k", "brief": {}} for _ in outcomes)
        leases = store.claim_batch("busy", "w", len(outcomes))
        for lease, ok in zip(leases, outcomes, strict=True):
            store.submit(lease.task_id, lease.fencing_token, None, lease.task_id, ok=ok)
        return [lease.task_id for lease in leases]

    with tessera.open(str(tmp_path / "store.db")) as store:
        store.define_queue("idle")
        store.define_queue("busy", max_attempts=1)
        dead = work(store, False, False, False, True, True, True, True)
        store.requeue(dead[0])
        store.dismiss_tasks(dead[1:2])
        store.cancel_tasks([task.task_id for task in store.find_tasks(state="ready").tasks], "no")
        store.requeue(dead[2])
        with serving(tmp_path) as service:
            ui = UiClient(service)
            page = ui.http.get("/board?still=1").text
            work(store, True)
            later = Page(ui.http.get("/board").text)
            ui.close()

    row = [re.sub(r"<.*?>", "", cell) for cell in cells(page, "busy")]
    assert (row[3:6], row[7]) == (["4", "✕ 1", "0"], "4")  # a cancelled retry leaves its task failed
    charts = [given["aria-label"] for given in later.named("svg") if "aria-label" in given]
    assert [re.sub(r"peak of \d", "peak of n", chart or "") for chart in charts] == [
        "busy: 5 done in the last hour, peak of n per minute"
    ]
    assert [given for given in later.named("path") if given.get("class") == "bars" and given.get("d")]


@pytest.mark.costly
def test_a_board_with_200_queues_is_small(own_service: RunningService) -> None:
    """With 200 busy queues, the gzipped board is under 50 KiB and has the same content as the plain one."""
    for number in range(QUEUES):
        own_service.queue(f"a-queue-with-a-longer-name-{number}")
        own_service.enqueue(f"a-queue-with-a-longer-name-{number}")
    ui = UiClient(own_service)
    with ui.http.stream("GET", "/board", headers={"accept-encoding": "gzip"}) as response:
        packed = b"".join(response.iter_raw())
    plain = ui.http.get("/board", headers={"accept-encoding": "identity"})
    ui.close()

    assert response.headers["content-encoding"] == "gzip"
    assert "content-encoding" not in plain.headers
    assert len(packed) < BYTES_MAX
    assert gzip.decompress(packed).count(b'<th scope="row">') == QUEUES == plain.text.count('scope="row"')


def test_the_board_refreshes_automatically(ui_client: UiClientFactory) -> None:
    """The board refreshes by script, or else by meta refresh. `?still` turns off both."""
    live = ui_client().http.get("/board").text
    still = ui_client().http.get("/board?still=1").text

    assert '<noscript><meta http-equiv="refresh" content="15"></noscript>' in live
    assert Page(live).named("script") != []
    assert "http-equiv" not in still
    assert Page(still).named("script") == []
    assert ui_client().http.get("/board?sort=1").status_code == 400


def test_concurrent_requests_share_one_rendering(service: RunningService, ui_client: UiClientFactory) -> None:
    """Requests within one second share one rendering."""
    ui = ui_client()
    texts = [ui.http.get("/board").text for _ in range(20)]

    assert len(set(texts)) <= 3


def test_the_board_reveals_no_task_content(own_service: RunningService) -> None:
    """The board reveals no briefs, workers, task ids or keys."""
    own_service.queue("q")
    task_id = own_service.enqueue("q", brief={"word": "xyzzy"}, kind="a-kind")
    own_service.claim("q", worker="a-worker")
    ui = UiClient(own_service)
    text = ui.http.get("/board").text
    ui.close()

    keys = [key["key_id"] for key in own_service.get("/v1/admin/keys").json["keys"]]
    assert [word for word in (task_id, "xyzzy", "a-kind", "a-worker", *keys) if word in text] == []
    assert json.dumps(own_service.admin) not in text
