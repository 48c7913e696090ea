"""The list of jobs, and what the user can see and do on a job's page."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest

import tessera
from tessera.changes import steering
from tessera.changes.change import Ending
from tessera.changes.events import Merged
from tessera.changes.stored import Awaited, Landed
from tessera.cli.monitoring.dashboard import read_dashboard
from tests.server.pages.job_sample import ASSERTION, FAILING_TEST, SampleJobs, five_jobs
from tests.server.pages.ui_client import Page, UiClient
from tests.server.running import RunningService, serving

pytestmark = pytest.mark.costly
FIRST_PAGES = ("/admin", "/admin/team", "/admin/jobs")


@dataclass
class Site:
    """A signed-in admin who sees only one team's queues, which have the five sample jobs."""

    ui: UiClient
    team: SampleJobs
    ids: dict[str, str]

    def page(self, name: str) -> str:
        return f"/admin/tasks/{self.ids[name]}/workflow"

    def text(self, path: str) -> str:
        return " ".join(self.ui.get(path).text.split())

    def jobs(self, path: str = "/admin/jobs") -> list[tuple[str, str]]:
        """Return the tag and the title of each listed job."""
        lists = "".join(re.findall(r'class="job-list.*?</section>', self.ui.http.get(path).text, re.DOTALL))
        rows = re.findall(r'</svg>([^<]+)</span>\s*<div class="about"><a [^>]*><bdi>(.*?)</bdi>', lists)
        return [(tag, html.unescape(title)) for tag, title in rows]

    def act(self, name: str, action: str, status: int = 303, **filled: str) -> str:
        """Submit a task's form on its job's page, and return the text of the page that follows."""
        path = f"/admin/team/tasks/{self.ids[name]}/{action}"
        response = self.ui.send(self.page(name), path, status, **filled)
        return self.text(response.headers["location"]) if status == 303 else Page(response.text).text


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[RunningService, tessera.Tessera]]:
    directory: Path = tmp_path_factory.mktemp("jobs")
    with serving(directory) as service, tessera.open(str(directory / "store.db")) as store:
        yield service, store
        assert "Traceback" not in service.log.read_text()


@pytest.fixture
def site(served: tuple[RunningService, tessera.Tessera]) -> Iterator[Site]:
    service, store = served
    team = SampleJobs(store, f"team{len(store.queues())}")
    ids: dict[str, str] = {}
    list(five_jobs(team, ids))
    with closing(UiClient(service)) as ui:
        ui.sign_in(service.key(scopes=["admin"], queues=[team.queue]), "/admin")
        yield Site(ui, team, ids)


def test_jobs_that_need_the_user_come_first_however_many_follow(site: Site) -> None:
    waiting = [
        ("Your answer", "Add refunds to the ledger"),
        ("Your review", "Fix the parser for empty files"),
        ("Failed", "Round taxes per line"),
    ]
    finished = [("Finished", "Add a dark theme"), ("Finished", "Add CSV export")]
    for path in FIRST_PAGES:
        assert site.jobs(path) == waiting + finished
        assert f"Failing test: {FAILING_TEST}" in site.text(path)
        assert "shown in EUR, or" in site.text(path)
    for number in range(22):
        site.team.delegate(f"Newer {number}")

    newer = [("Running", f"Newer {number}") for number in reversed(range(22))]
    assert site.jobs("/admin") == site.jobs("/admin/team") == waiting + newer[:5]
    assert site.jobs() == waiting + newer[:20]
    older = next(link["href"] for link in site.ui.get("/admin/jobs").named("a") if "before=" in link["href"])
    assert site.jobs(older) == newer[20:] + finished
    for query in ("before=x", "skip=-1", "skip=1&before=1", "page=2"):
        site.ui.get(f"/admin/jobs?{query}", 400)


def test_the_pages_and_status_count_the_same_needs(site: Site) -> None:
    team = site.team
    team.store.dismiss_tasks([task.task_id for task in team.store.find_tasks(state="dead").tasks])
    team.fail(team.delegate("Break something"), "It broke.")
    team.publish(team.delegate("Open a pull request"), Awaited.REVIEW)
    team.finish(team.delegate("Wait for an agent"), awaits_reviewer=True)

    dashboard = read_dashboard(team.store, with_report=True)
    problems = [*dashboard.status.attention, *dashboard.reviews]
    listed = [each.type for each in problems if each.queue == team.queue]
    assert sorted(listed) == ["dead", "question", "review", "review"]
    assert sorted(tag for tag, _ in site.jobs()[:4]) == ["Failed", "Your answer", *["Your review"] * 2]
    overview = site.text("/admin")
    assert overview.startswith("(5) Overview")  # and the lead's unread results
    for words in ("Jobs that need you 4", "Pull requests 1", "3 need you", "1 in agent review"):
        assert words in overview


def test_a_failed_check_is_shown_once_by_its_failing_part(site: Site) -> None:
    for path in (site.page("failed"), f"/admin/team/tasks/{site.ids['failed']}"):
        body = site.ui.http.get(path).text
        (part,) = re.findall(r'<pre class="part".*?</pre>', body, re.DOTALL)
        assert ASSERTION in part
        assert "PASSED" not in part
        assert f"<code>{FAILING_TEST}</code>" in body
        assert body.count("test_case_7 PASSED") == 1
        assert "The same failure" in body


def test_a_failed_change_is_retried_with_advice_or_cancelled(site: Site) -> None:
    store = site.team.store
    assert "Retrying with your advice." in site.act("failed", "retry", text="Use Decimal.")
    (again,) = store.tasks(site.team.queue, "ready").tasks
    assert "Use Decimal." in store.code_change(again.task_id).change.returned.why
    assert ("Queued", "Round taxes per line") in site.jobs()

    site.team.fail(site.team.start(again.task_id), "It broke.")
    assert "Task cancelled." in site.act("failed", "cancel")
    assert ("Cancelled", "Round taxes per line") in site.jobs()
    assert "Retrying." in site.act("failed", "retry")
    assert "Task cancelled." in site.act("failed", "cancel")


def test_advice_for_a_task_that_was_just_retried_is_not_lost(site: Site) -> None:
    action = f"/admin/team/tasks/{site.ids['failed']}/retry"
    form = site.ui.get(site.page("failed")).form(action)
    site.act("failed", "retry")

    refused = site.ui.post(action, form | {"text": "Use Decimal."}, 409)
    assert "your advice was not sent" in refused.text
    assert "Use Decimal." in refused.text


def test_a_question_is_answered_on_the_page_but_not_with_blanks(site: Site) -> None:
    store = site.team.store
    (asked,) = store.questions(site.ids["asking"]).questions
    action = f"/work/questions/{asked.question_id}"
    for page in (site.page("asking"), action):
        assert "must not be blank" in site.ui.send(page, action, 400, input="   ").text
        assert "**EUR**" not in re.sub(
            r'<details class="exact.*?</details>', "", site.ui.http.get(page).text, flags=re.S
        )
    assert store.task(site.ids["asking"]).state == "waiting"

    response = site.ui.send(site.page("asking"), action, input="In EUR.")
    assert "Answer sent." in site.text(response.headers["location"])
    assert store.question(asked.question_id).answer == "In EUR."


def test_a_change_and_an_attempt_are_approved_on_the_page(site: Site) -> None:
    store = site.team.store
    site.ids["attempt"] = site.team.compete("Export reports")[1]
    assert site.text(site.page("attempt")).count("tests/test_empty.py") == 2

    for name in ("review", "attempt"):
        (asked,) = store.questions(site.ids[name]).questions
        response = site.ui.send(site.page(name), f"/work/reviews/{asked.question_id}", decision="approve")
        assert response.headers["location"] == site.page(name)
        assert store.question(asked.question_id).answer["decision"] == "approve"


def test_a_late_approval_and_the_retry_of_a_dropped_attempt_are_refused(site: Site) -> None:
    store = site.team.store
    first, second = site.team.compete("Export reports")
    site.ids |= {"first": first, "second": second}
    paths = [f"/work/reviews/{store.questions(each).questions[0].question_id}" for each in (first, second)]
    late = site.ui.get(paths[1]).form(paths[1]) | {"decision": "approve"}
    site.ui.send(site.page("first"), paths[0], decision="approve")
    site.team.take(first)
    site.team.report(first, Merged(Landed("abcd", "main", "b")))
    steering.stop(store, second, Ending.DROPPED, "Dropped.")

    assert "It lands" not in site.ui.post(paths[1], late, 409).text
    retries = (f"/admin/team/tasks/{second}/retry", f"/admin/tasks/{second}/requeue")
    for path in (site.page("second"), f"/admin/team/tasks/{second}", f"/admin/tasks/{second}"):
        assert not [form for form in site.ui.get(path).forms if form["action"] in retries]
    for action in retries:
        assert "dropped" in site.ui.post(action, {"form": late["form"]}, 409).text
    assert store.code_change(second).task_ids == [second]


@pytest.mark.parametrize(
    ("decision", "waiting", "running"),
    [
        ("approve", "approved, and waiting to land", "being checked and landed"),
        ("reject", "waiting for the merge worker", "acting on your review"),
    ],
)
def test_a_reviewed_change_is_queued_until_the_merge_worker_has_it(
    site: Site, decision: str, waiting: str, running: str
) -> None:
    assert "View diff, request changes or reject" in site.text(site.page("review"))
    (asked,) = site.team.store.questions(site.ids["review"]).questions
    site.ui.send(site.page("review"), f"/work/reviews/{asked.question_id}", decision=decision)

    text = site.text(site.page("review"))
    assert waiting in text
    assert not any(word in text for word in ("Agent review", "Checking"))
    assert ("Queued", "Fix the parser for empty files") in site.jobs()
    site.team.take(site.ids["review"])
    assert running in site.text(site.page("review"))


def test_a_landed_change_stays_landed_if_its_follow_up_is_cancelled(site: Site) -> None:
    site.ids["follow-up"] = steering.redo(
        site.team.store, site.ids["finished"], "Make it darker.", "operator"
    )
    assert "Make it darker." in site.act("follow-up", "cancel")

    assert ("Finished", "Add a dark theme") in site.jobs()
    card = site.text(f"/admin/team/tasks/{site.ids['finished']}")
    for words in ("Add a dark theme Landed", site.ids["follow-up"], "src/parser.py"):
        assert words in card


def test_a_change_without_a_lead_is_a_job(site: Site) -> None:
    team = site.team
    site.ids["own"] = team.start(team.add("Add a search box"))
    team.add("Test the search box", [site.ids["own"]])
    assert site.jobs()[3:5] == [("Running", "Add a search box"), ("Finished", "Add a dark theme")]
    assert "Waits for: Add a search box" in site.text(site.page("own"))

    team.ask_for_review(site.ids["own"])
    assert [job for job in site.jobs() if "search" in job[1]] == [("Your review", "Add a search box")]


def test_an_author_has_one_name(site: Site) -> None:
    store = site.team.store
    task_id = site.team.add("Add a search box")
    lease = store.claim(site.team.queue, "coder@host:/srv/shop")
    store.heartbeat(task_id, lease.fencing_token, checkpoint={"program": "my-coder"})

    for path in ("/admin", "/admin/team", f"/admin/team/tasks/{task_id}", f"/admin/tasks/{task_id}"):
        shown = site.text(path).partition("Technical details")[0]
        assert set(re.findall(r"(?:my-)?coder(?:@host)?", shown)) == {"coder"}, path
