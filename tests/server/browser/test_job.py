"""The page of a job that real agents' tools have made, and the same tree in the terminal."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from tests.server.browser.conftest import VARIANTS, show_as, sign_in, violations, visit
from tests.server.browser.sample_job import delegate, sample_job, use
from tests.server.running import HOST, serving

pytestmark = pytest.mark.external
FITS = "() => document.documentElement.scrollWidth <= innerWidth"


def test_a_user_follows_a_job_and_answers_its_questions(tmp_path: Path, browser: Browser) -> None:
    with sample_job(tmp_path) as job, serving(tmp_path) as service:
        url = f"http://{HOST}:{service.port}"
        page = browser.new_page(base_url=url)
        page.goto("/admin")
        sign_in(page, service.admin)
        for first_page in ("/admin/team", "/admin"):
            visit(page, first_page)
            expect(page.locator(".job-list.waiting li")).to_contain_text(["Your answer"])
            page.get_by_role("link", name="Add CSV export and 4 more tasks").click()
        rows = page.locator(".job-tree > li")
        messages = page.locator(".job-messages > li")
        commit = job.project.git("log", "-1", "--format=%H", "--", "export.py")[:12]

        author = f"sonnet#{job.ids['export'][-4:]}"
        export = rf"reviewer approved\s*Diff\s*Commit {commit} in main\s*make test passed"
        export += rf"[^#]*{author}\s*Landed\s*\$0\.62\+"
        expect(rows.first).to_contain_text(re.compile(export))
        expect(rows.nth(3)).to_contain_text(re.compile(r"Level 2: .*opencode-1\s*Done\s*not measured", re.S))
        expect(page.locator(".flow-summary")).to_contain_text("$0.89+")
        expect(messages.filter(has_text="Add CSV export").locator(".said-by")).to_contain_text(
            ["(lead) delegated", f"{author} finished", "requested changes", "finished", "approved", "Landed"]
        )
        assert "not a person" not in page.content()

        page.get_by_label("Your answer: Update the user guide").fill("No, drop it.")
        hostile = "Look\n\n<script>alert(1)</script> ![x](/pages/icon.svg) " + "w" * 300
        delegate(job.lead, hostile, to="opencode")
        expect(rows).to_have_count(6)
        page.get_by_role("button", name="Answer", exact=True).click()
        expect(messages.last).to_contain_text("No, drop it.")
        expect(page.locator("main script, main img, main textarea")).to_have_count(0)

        lease = use(job.tester, "claim", queue="jobs")["lease"]
        held = {name: lease[name] for name in ("task_id", "fencing_token")}
        asked = use(job.tester, "ask", **held, question="Go?", answer_schema={"type": "boolean"})
        expect(page.locator("form[data-question]:not(.moved)")).to_have_count(1)
        visit(page, job.path)
        page.get_by_role("button", name="Yes: Look").click()
        expect(messages.last).to_contain_text("answered")
        assert job.project.store.question(asked["question_id"]).answer is True

        for width, scheme in VARIANTS[:2]:
            show_as(page, width, scheme)
            assert (violations(page), page.evaluate(FITS)) == ([], True)
        page.get_by_role("link", name="Diff of Add CSV export").click()
        expect(page.locator("table.diff")).to_contain_text("csv.writer")
        page.get_by_role("link", name="View job").click()
        expect(rows).to_have_count(6)
        visit(page, "/admin/costs")
        workers = page.get_by_role("region", name="Costs by worker")
        expect(workers.get_by_role("link", name="reviews", exact=True)).to_be_visible()
        expect(workers.get_by_role("link", name="sonnet (started)")).to_be_visible()
        runs = page.get_by_role("region", name="Most expensive runs")
        expect(runs.get_by_role("row", name="Add CSV export")).to_have_count(1)
        expect(page.get_by_text("Agents in your own terminals report no usage")).to_be_visible()
        page.close()

        job.project.env |= {"TESSERA_STORE": url, "TESSERA_KEY": service.admin}
        for command in (["status"], ["top"], ["show", job.ids["notes"]]):
            text = job.project.run(*command)
            assert re.search(rf"landed +Add CSV export +{author} +0\.62\+ +{commit}, reviewer approved", text)
            assert re.search(r"done +└ Run the guide's examples +opencode-1 +not measured", text)
        assert re.search(r"(?m)^sonnet \(started\) +0\.62 +2", job.project.run("costs"))
        assert "delegated-" in json.loads(job.project.run("show", job.ids["notes"], "--json"))["task_id"]


def test_a_large_job_begins_with_what_is_urgent(tmp_path: Path, browser: Browser) -> None:
    with sample_job(tmp_path) as job, serving(tmp_path) as service:
        job.grow(300)
        page = browser.new_page(base_url=f"http://{HOST}:{service.port}")
        page.goto(job.path)
        sign_in(page, service.admin)
        visit(page, job.path)
        show_as(page, 390, "dark")

        expect(page.get_by_text("Showing 30 of 300 tasks")).to_be_visible()
        expect(page.get_by_label("Your answer: Update the user guide")).to_be_visible()
        page.get_by_role("link", name="Show all tasks").click()
        expect(page.locator(".job-tree > li")).to_have_count(300)
        assert page.evaluate(FITS)
        page.get_by_role("link", name="2 landed").click()
        expect(page.locator(".job-tree > li")).to_have_count(2)
        page.get_by_role("link", name="Show earlier messages").click()
        expect(page.locator(".job-messages > li").first).to_contain_text("delegated Add CSV export")
        page.close()
        assert "(10 of 300 shown)" in job.project.run("status")
