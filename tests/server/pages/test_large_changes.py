"""The pages of a change that is too large for the store, with and without its repository."""

from __future__ import annotations

from contextlib import closing, contextmanager

import pytest

import tessera
from tests.server.pages import sign_in_command
from tests.server.pages.ui_client import Page, UiClient
from tests.server.running import serving
from tests.support.git_repositories import git
from tests.support.large_change import TOKEN, LargeChange
from tests.support.reviews import park_for_review

pytestmark = pytest.mark.costly
TOTALS = "132 files +4,091 \u22122"
JOB = "/admin/tasks/large/workflow"


@pytest.fixture(scope="module")
def change(tmp_path_factory):
    return LargeChange(tmp_path_factory.mktemp("large"))


@contextmanager
def reviewing(change, directory):
    """Serve a store in `directory`, and yield a signed-in client and the path of the change's review."""
    with serving(directory) as service, closing(UiClient(service)) as ui:
        with tessera.open(str(service.store)) as store:
            path = f"/work/reviews/{change.park(store, 'large')}"
        ui.sign_in(service.admin)
        yield ui, path


def decisions(page):
    return [button["value"] for button in page.named("button") if button.get("name") == "decision"]


def test_every_file_can_be_opened_and_commented_on(change):
    with reviewing(change, change.root) as (ui, path):
        for address in ("/admin/team/tasks/large", "/admin/tasks/large", path):
            page = ui.get(address)
            assert TOTALS in page.text
            assert all(name in page.text for name in ("a_long.py", "many/00119.py", "z caf\\xe9.txt"))
            assert "end_of_long" not in page.text
            assert "end_of_long = True" in ui.get(f"{address}?file=2").text
            last = ui.get(f"{address}?page=2").text
            assert "+caf\\xe9\\r" in last
            assert (TOKEN in last) == (address == path)  # a reviewer must see what would land
            ui.get(f"{address}?file=132", 404)
            ui.get(f"{address}?file=../src/main.py", 400)

        job = ui.get(JOB)
        assert (TOTALS in job.text, decisions(job)) == (True, ["approve"])
        assert f"{path}?diff=whole&file=131#file-131" in [link["href"] for link in job.named("a")]

        assert "?file=2#file-2" in [button.get("formaction") for button in page.named("button")]
        assert decisions(page) == ["request-changes", "approve", "reject"]
        fields = page.form(path) | {"at.2.3001": "Why true?", "comment": "Almost."}
        elsewhere = Page(ui.post(f"{path}?file=3&part=2", fields, 200).text).text
        assert all(text in elsewhere for text in ("end_of_line()", "Why true?", "Almost."))
        refused = Page(ui.post(path, fields | {"decision": "request-changes", "commit": "0"}, 400).text).text
        assert all(text in refused for text in ("different commit", "Why true?", "Almost."))

        ui.post(path, page.form(path) | {"decision": "approve"})
        page = ui.get(path)
        assert "It lands once it passes the check.Follow the job" in page.text
        assert JOB in [link["href"] for link in page.named("a")]
        assert decisions(page) == []


def test_git_is_read_only_for_a_caller_who_sees_every_task(tmp_path):
    change = LargeChange(tmp_path, small_files=0)
    with serving(change.root) as service, closing(UiClient(service)) as ui:
        with tessera.open(str(service.store)) as store:
            review = f"/work/reviews/{change.park(store, 'large')}"
        link = sign_in_command.run(service).stdout.strip()
        for key in (service.key(queues=["code"]), service.key(kinds=["code"]), link):
            ui.http.cookies.clear()
            ui.sign_in(key)
            for address in ("/admin/team/tasks/large", "/admin/tasks/large", JOB, review):
                assert ("only in its git repository" in ui.get(address).text) == (key != link), address


def test_a_key_that_can_submit_cannot_confirm_a_guess_at_a_secret(tmp_path):
    """Its forged output names a commit with a guess, and has the same guess in its stored diff."""
    guess = "8f3kQ0zLm2Xv"
    change = LargeChange(tmp_path, small_files=0)
    for name in ("guess", "stored"):
        (change.root / name).write_text(f"{guess}\n")
    git(change.root, "add", "guess", "stored")
    git(change.root, "commit", "-m", "Guess")
    diff = f"diff --git a/stored b/stored\n@@ -0,0 +1 @@\n+{guess}\ndiff --git a/cut b/cut\n\n[truncated: x]"
    output = {
        "answer": "",
        "branch": "b",
        "base": change.commit,
        "commit": change.reader.head()[0],
        "diff": diff,
    }

    with serving(change.root) as service, closing(UiClient(service)) as ui:
        with tessera.open(str(service.store)) as store:
            park_for_review(store, "code", "forged", output=output)

        def counts(key, secret):
            (change.root / ".env").write_text(f"DATABASE_PASSWORD={secret}\n")
            ui.http.cookies.clear()
            ui.sign_in(key)
            text = ui.get("/admin/tasks/forged").text
            return text.count(guess), text.count("[redacted]")

        worker = service.key()
        assert counts(worker, guess) == counts(worker, "Zr7pW1nB5tYc")
        assert counts(service.key(scopes=["view"]), guess)[1] == 1


def test_without_the_repository_the_pages_say_what_is_missing(change, tmp_path):
    with reviewing(change, tmp_path) as (ui, path):
        for address in ("/admin/team/tasks/large", JOB, path):
            page = ui.get(address)
            assert all(text in page.text for text in (TOTALS, "many/00119.py", "only in its git repository"))

        assert decisions(page) == ["request-changes", "reject"]
        assert decisions(ui.get(JOB)) == []
        assert "cannot be approved here" in ui.send(path, path, 409, decision="approve").text
        ui.send(path, path, decision="request-changes", comment="Split it.")
