"""The review page, and the same review through the service's other interfaces."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial

import pytest
from click.testing import CliRunner

import tessera
from tessera.changes.evidence import ProofRun
from tessera.changes.reviews import diffs
from tessera.changes.reviews.verdicts import Revision
from tessera.cli.main import main
from tessera.client import Client
from tessera.core.errors import Forbidden
from tests.server.pages.ui_client import Page, UiClient
from tests.server.running import HOST, RunningService
from tests.support.reviews import COMMIT, FILES, SECOND_ROUND, park_for_review

pytestmark = pytest.mark.costly


def test_a_second_review_opens_with_the_changes(
    service: RunningService, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    with tessera.open(str(service.store)) as store:
        question_id = park_for_review(store, queue, f"{queue}-task", **SECOND_ROUND)
    path = f"/work/reviews/{question_id}"
    ui = ui_client(service.admin)

    page = ui.get(path)
    html = ui.http.get(path).text
    assert all(
        part in page.text for part in ("<empty> files", "Use `not`.", "since ann reviewed commit aaaa")
    )
    assert ("bin/convert" in html, "bin/convert" in ui.get(f"{path}?diff=whole").text) == (False, True)
    assert '<span class="keyword">if</span> <span class=" word">not </span>lines:' in html
    assert [each["value"] for each in page.named("button") if each.get("name") == "open"] == [
        "at.0.11",
        "at.4.1",
    ]

    drafts = {"at.0.11": "Better.", "at.4.1": "Not in the whole diff."}
    whole = Page(ui.post(f"{path}?diff=whole", page.form(path) | drafts, 200).text)
    assert "bin/convert" in whole.text
    assert [area["name"] for area in whole.named("textarea")] == [*drafts, "comment", "comment"]
    ui.send(path, path, decision="request-changes", **drafts)
    answer = service.get(f"/v1/questions/{question_id}").json["answer"]
    assert (answer["commit"], [each["file"] for each in answer["comments"]]) == (
        COMMIT,
        ["src/parser.py", "restored.py"],
    )


def test_json_has_the_stored_part_of_truncated_changes(service: RunningService, queue: str) -> None:
    revision = Revision("a" * 40, "ann", packed_diff=diffs.pack(diffs.Diff(FILES[:1], 2, 9, 1), 10_000))
    with tessera.open(str(service.store)) as store:
        park_for_review(store, queue, f"{queue}-task", revision=revision)
    shown = CliRunner().invoke(
        main, ["review", "show", f"{queue}-task", "--json", "--store", str(service.store)]
    )

    changes = json.loads(shown.stdout)["changes"]
    assert (changes["since"], changes["is_truncated"]) == (revision.since, True)
    assert [file["path"] for file in changes["files"]] == ["src/parser.py"]


def test_the_page_shows_the_evidence_and_keeps_the_comments_of_an_approval(
    service: RunningService, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    proof = ProofRun("make repro", fails_without=True, output_with="all good", output_without="<b>KeyError")
    with tessera.open(str(service.store)) as store:
        question_id = park_for_review(store, queue, f"{queue}-task", evidence="It is shown", proof=proof)
    path = f"/work/reviews/{question_id}"
    ui = ui_client(service.key(name="approver"))
    page = ui.get(path)

    assert all(text in page.text for text in ("It is shown", "make repro", "all good", "<b>KeyError"))
    (form,) = (each for each in ui.http.get(path).text.split("<form") if 'value="approve"' in each)
    assert 'name="comment"' in form.partition("</form>")[0]
    ui.send(path, path, decision="approve", comment="Until May.", **{"at.0.12": "Odd."})

    assert all(text in ui.get(path).text for text in ("approver approved", "Until May.", "Odd."))


def test_a_person_comments_on_lines_and_decides_once(
    service: RunningService, queue: str, ui_client: Callable[..., UiClient], monkeypatch: pytest.MonkeyPatch
) -> None:
    task = f"{queue}-task"
    url = f"http://{HOST}:{service.port}"
    author_key = service.key(name="bot")
    with tessera.open(str(service.store)) as store, Client(url, author_key) as author:
        question_id = park_for_review(store, queue, task, author)
        with pytest.raises(Forbidden, match="this API key submitted"):
            author.resume(task, {"commit": COMMIT, "decision": "approve"})
    key = service.key(name="maintainer")
    path = f"/work/reviews/{question_id}"
    ui = ui_client(key)
    as_author = ui_client(author_key)
    shown = CliRunner().invoke(main, ["review", "show", task, "--store", url], env={"TESSERA_KEY": key})
    assert "11 +    if not lines:" in shown.output

    with monkeypatch.context() as patch, Client(url, key) as agent:
        patch.setenv("TESSERA_WORKTREE", "/worktree")
        for send in (partial(agent.answer, question_id), partial(agent.resume, task)):
            with pytest.raises(Forbidden, match="an agent cannot decide"):
                send({"commit": COMMIT, "decision": "approve"})

    for entrance in (f"/work/tasks/{task}", f"/work/questions/{question_id}"):
        assert ui.http.get(entrance).headers["location"] == path
    assert path in [link["href"] for link in ui.get(f"/admin/tasks/{task}").named("a")]
    assert "Needs review: Fix the parser" in ui.get(f"/work?queue={queue}").text
    page = ui.get(path)
    assert not page.named("style")
    assert all(script["src"].startswith("/pages/") for script in page.named("script"))
    for text in (
        "<script>alert(1)</script> \\u202e\\x1b[2K",
        "<i>IndexError</i>",
        "docs/<b>logo.png new file binary, content not shown",
        "renamed from convert.sh mode changed from 100644 (file) to 100755 (executable)",
        "Show this file",
        "A test would help.",
    ):
        assert text in page.text

    opened = Page(
        ui.send(path, path, 200, open="at.0.12", comment="Almost.", **{"at.0.-11": "Keep it."}).text
    )
    assert [area["name"] for area in opened.named("textarea")] == [
        "at.0.-11",
        "at.0.12",
        "comment",
        "comment",
    ]
    assert "Keep it." in opened.text
    assert "Almost." in opened.text
    assert "needs a comment" in ui.send(path, path, 400, decision="request-changes").text
    assert "for a different commit" in ui.send(path, path, 400, decision="approve", commit="0" * 40).text
    assert "submitted the change" in as_author.send(path, path, 403, decision="approve").text
    ui.send(path, path, 403, decision="approve", form="wrong")
    ui.send(path, path, decision="request-changes", **{"at.0.-11": "Keep it.", "at.0.12": " "})

    assert "already answered" in ui.post(path, {**page.form(path), "decision": "approve"}, 409).text
    assert "maintainer requested changes" in ui.get(path).text
    assert service.get(f"/v1/questions/{question_id}").json["answer"] == {
        "commit": COMMIT,
        "decision": "request-changes",
        "comment": "",
        "comments": [{"file": "src/parser.py", "line": -11, "text": "Keep it."}],
    }
