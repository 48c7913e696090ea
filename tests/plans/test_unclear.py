"""A line that might make a task run, or start early, against the user's intention stops the plan."""

import pytest

from tessera.errors import InvalidRequest
from tessera.plans import doubts, importer, matching
from tests.plans.plan_reading import read

TABLE = "| Task | Status |\n|---|---|\n| Add export | Todo |\n| Drop the old API | Parked |\n"
EXPORT = "Issue key,Summary,Issue Type,Status\nP-1,Add export,Task,To Do\nP-2,Drop the API,Task,Parked\n"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (TABLE, "4: The status 'Parked' is unknown. Write Todo"),
        ("- [ ] Add export\n- [ ] Drop the old API (parked)", "2: .* is marked 'parked'"),
        ("- [ ] Add export\n- [ ] [PARKED] Drop the old API", "2: .* is marked 'PARKED'"),
        ("- [ ] Add export\n- [ ] Drop the old API - waiting for legal", "2: .* is marked 'waiting for"),
        ("- [ ] Add export\n\n## Parking lot\n\n- [ ] Drop the old API", "5: .* is marked 'Parking lot'"),
        (
            "- [ ] Add the parser\n- [ ] Add export (depends on parsing)",
            "2: .* depends on 'parsing'.* id=NAME",
        ),
        ("- [ ] Add the parser\n- [ ] Add export, blocked by parsing", "2: .* depends on 'parsing'"),
        ("- [ ] Add the parser\n- [ ] Add export\n  - depends on parsing", "2: .* depends on 'parsing'"),
        ("- [ ] Add the parser id=p\n- [ ] Add export `after=p`", "2: 'after=p' has no effect"),
        ("- [ ] Add export\n  alone=path:src", "1: 'alone=path:src' has no effect"),
        ("- [~] Add the parser id=p\n- [ ] Add export after=p", "2: .* which does not run"),
    ],
)
@pytest.mark.parametrize("names_format", [False, True])
def test_the_error_names_the_line_and_its_correction(text, error, names_format):
    with pytest.raises(InvalidRequest, match=f"plan.md:{error}"):
        read(text, format=importer.parse_plan(text, "plan.md").format if names_format else None)


@pytest.mark.parametrize(
    "title",
    [
        "Remove code that depends on jQuery",
        "Support `after=cursor` in lists",
        "List parked cars",
        "Fix (later steps)",
    ],
)
def test_the_subject_of_a_task_is_not_unclear(title):
    assert read(f"- [ ] {title}\n- [x] Add export (parked)") == [title]


def test_naming_its_format_accepts_an_export():
    with pytest.raises(InvalidRequest, match=r"(?s)plan.csv:3: unknown status 'Parked'.*--format jira"):
        read(EXPORT, "plan.csv")

    assert len(read(EXPORT, "plan.csv", "jira")) == 2


def test_a_stored_plan_resumes_until_it_gains_an_unclear_line(lists):
    def settle(text):
        plan = importer.parse_plan(text, str(lists.directory / "plan.md"))
        return doubts.settled(plan, stored=lambda: matching.stored_unasked(lists.store, plan, "q"))

    lists.up(TABLE)

    assert len(settle(TABLE).items) == 2
    with pytest.raises(InvalidRequest, match="5: The status 'Hmm'"):
        settle(f"{TABLE}| Add import | Hmm |\n")


@pytest.mark.parametrize("backup", ["[ ] Back up (cancelled) id=b", "[ ] ~~Back up~~ id=b"])
def test_a_stated_dependency_on_cancelled_work_is_refused(backup):
    with pytest.raises(InvalidRequest, match=r"'Drop the table' depends on .*Back up.* does not run"):
        read(f"- {backup}\n- [ ] Drop the table after=b\n")
    assert read("1. [ ] Back up (cancelled)\n2. [ ] Drop the table\n") == ["Drop the table"]
