"""Every form of the web UI, and the data that makes it appear. `browser/test_forms.py` submits each one."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, field

from tessera import Tessera
from tessera.core.task_addresses import ORIGIN
from tests.server.pages.retried_tasks import fail_next
from tests.support.doubts import doubted_task
from tests.support.reviews import park_for_review
from tests.support.team_store import SampleTeam
from tests.support.waiting import until

Setup = Callable[[Tessera, str], object]  # gets a new queue's name, which is also the id of its first task


@dataclass(frozen=True)
class Form:
    """A form, and how to use it. In `page`, `{q}` is the queue and `{found}` is what `setup` returns."""

    source: str  # the template, and a word for each of its `<form>` tags
    route: str
    page: str
    setup: Setup
    button: str  # a pattern for the start of its name
    result: str  # a pattern for the message, or for the address that a GET form leads to
    typed: dict[str, str] = field(default_factory=dict)  # by the field's name
    wrong: dict[str, str] = field(default_factory=dict)  # values that are refused
    present: dict[str, str] = field(default_factory=dict)  # what an edit starts from
    after: str = ""  # the button that leads to this form, if it is a follow-up
    first: str = ""  # a button that must have been pressed once


def nothing(store: Tessera, queue: str) -> None:
    """Leave the queue empty."""


def queued(store: Tessera, queue: str) -> str:
    return store.enqueue(queue=queue, kind="k", brief={"n": 1}, task_id=queue, priority=3)


def dead(store: Tessera, queue: str, error: str = "") -> None:
    queued(store, queue)
    fail_next(store, queue, error or f"KeyError: '{queue}'")  # a cause of its own


def two_causes(store: Tessera, queue: str) -> None:
    dead(store, queue)
    store.enqueue(queue=queue, kind="k", brief={})
    fail_next(store, queue, "another cause")


def dead_with_dependent(store: Tessera, queue: str) -> None:
    store.enqueue(queue=queue, kind="k", brief={}, depends_on=[queued(store, queue)])
    fail_next(store, queue)
    fail_next(store, queue)


def finished(store: Tessera, queue: str) -> None:
    store.submit(queued(store, queue), store.claim(queue, "w").fencing_token, "fine", queue)


def parked(store: Tessera, queue: str, schema: dict[str, str] | None = None) -> None:
    store.park(queued(store, queue), store.claim(queue, "w").fencing_token, "May I?", input_schema=schema)


def asking(store: Tessera, queue: str) -> str:
    lease = queued(store, queue), store.claim(queue, "w").fencing_token
    return store.ask(*lease, "Which year?").question_id


def limited(store: Tessera, queue: str) -> None:
    store.define_limit(queue, at_once=1)


def shared(store: Tessera, queue: str) -> None:
    store.define_shared_limit(queue, at_once=1)


def scheduled(store: Tessera, queue: str, *, paused: bool = False) -> None:
    store.define_schedule(
        queue, task={"queue": queue, "kind": "k", "brief": {}}, cron="1 2 3 4 *", paused=paused
    )


def with_key(store: Tessera, queue: str) -> None:
    store.issue_key(name=queue)


def alerting(store: Tessera, queue: str) -> None:
    parked(store, queue)
    until(lambda: store.alerts().alerts)


def with_cost(store: Tessera, queue: str) -> None:
    store.register_job(queued(store, queue), store.claim(queue, "w").fencing_token, queue, "model")
    store.update_job(queue, "completed", {"input_tokens": 1}, cost_usd=1)
    while store.update_statistics().more:
        pass


def in_review(store: Tessera, queue: str) -> str:
    return park_for_review(store, queue, queue)


def change(stage: str) -> Setup:
    """Return the setup of a team with one change."""

    def setup(store: Tessera, queue: str) -> None:
        team = SampleTeam(store, queue)
        labels = {ORIGIN: hashlib.sha256(queue.encode()).hexdigest()[:16]}  # makes it a job
        brief = {"do": "Fix the parser"}
        task_id = team.start(
            store.enqueue(queue=queue, kind="code", brief=brief, task_id=queue, labels=labels)
        )
        if stage == "failed":
            team.fail(task_id, "it broke")
        elif stage == "landed":
            team.land(task_id)
        elif stage == "unchanged":
            team.ask_for_acceptance(task_id)
        elif stage == "asking":
            team.ask(task_id, "Which year?")
        elif stage == "in review":
            team.ask_for_review(task_id)

    return setup


TASK = "/admin/tasks/{q}"
LIST = "/admin/tasks?queue={q}"
QUEUE = "/admin/queues/{q}"
LIMITS = QUEUE + "/limits"
SCHEDULES = "/admin/schedules"
CARD = "/admin/team/tasks/{q}"
CARD_ROUTE = "/admin/team/tasks/{task_id}"
JOB = TASK + "/workflow"
CHANGES = "/admin/changes"
BUTTON = "macros.html button"
BLANK = {"text": "  "}
WORDS = {"text": "Mind the <gap>"}
EDIT = {"new_priority": "7", "new_brief": '{"n": 2}'}
PRESENT = {"new_priority": "3", "new_queue": "{q}", "new_brief": '{\n  "n": 1\n}'}

# fmt: off
FORMS = [
    Form("add_task.html add", "/admin/add-task", "/admin/add-task?queue={q}", nothing, "Add to",
         "was added", WORDS, {"new_queue": "a b"}),
    Form("tasks.html selection", CHANGES, LIST + "&state=dead", dead, "Retry all", "1 task retried"),
    Form("bulk_form.html details", CHANGES, LIST, queued, "Cancel 1", "1 task cancelled",
         {"reason": "Not needed"}, after="Cancel (1|selected)"),
    Form("bulk_form.html details", CHANGES, LIST, queued, "Save", "1 task edited",
         EDIT, {"new_delay": "tomorrow"}, PRESENT, after="Edit (1|selected)"),
    Form("task_macros.html edit", CHANGES, TASK, queued, "Save", "1 task edited",
         EDIT, {"new_queue": "nowhere"}, PRESENT),
    Form("task.html cancel", "/admin/tasks/{task_id}/cancel", TASK, queued, "Cancel task", "Cancelled",
         {"reason": "Not needed"}),
    Form("task.html note", "/admin/tasks/{task_id}/note", TASK, queued, "Add note", "Note added", WORDS,
         BLANK),
    Form("task.html dismiss", CHANGES, TASK, dead, "Dismiss", "1 task dismissed"),
    Form("task.html downstream", "/admin/tasks/{task_id}/requeue", TASK, dead_with_dependent,
         "Retry with", "retried"),
    Form("task.html changed", "/admin/tasks/{task_id}/requeue", TASK,
         lambda store, queue: dead(store, queue, "see --reuse-changed"), "Continue with", "retried"),
    Form("workflow_macros.html rerun", "/admin/tasks/{task_id}/rerun", TASK, finished, "Start new",
         "Running again"),
    Form("workflow.html retry", "/admin/tasks/{task_id}/workflow", TASK + "/workflow", dead_with_dependent,
         "Retry", "Retried"),
    Form("overview.html cause", CHANGES, "/admin", dead, "Retry 1 task .*'{q}'",
         "1 task retried"),
    Form("overview.html dismiss", CHANGES, "/admin", dead, "Dismiss 1 task .*'{q}'",
         "1 task dismissed"),
    Form("overview.html all", CHANGES, "/admin", two_causes, "Retry all", "tasks retried"),
    Form(BUTTON, "/admin/changes/{change_id}/undo", "/admin", dead, "Undo", "reverted",
         first="Retry 1 task .*'{q}'"),
    Form("doubt_macros.html dismiss", "/admin/doubts/dismiss", "/admin/doubts", doubted_task, "Dismiss",
         "dismissed"),

    Form(BUTTON, "/admin/queues/{queue}/pause", QUEUE, nothing, "Pause", "Paused {q}"),
    Form(BUTTON, "/admin/queues/{queue}/resume", "/admin/queues", Tessera.pause_queue, "Resume {q}",
         "Resumed {q}"),
    Form("queue.html note", "/admin/queues/{queue}/note", QUEUE, nothing, "Add note", "Note added", WORDS,
         BLANK),
    Form("queue.html instructions", "/admin/queues/{queue}/instructions", QUEUE, nothing, "Save", "saved",
         WORDS | {"kind": "audit"}, {"kind": "a b"}),
    Form("queue.html instructions", "/admin/queues/{queue}/instructions", QUEUE,
         lambda store, queue: store.set_instructions(queue, "Old"), "Save", "saved", WORDS,
         present={"text": "Old"}),
    Form("limits.html new", "/admin/queues/{queue}/limits", LIMITS, limited, "Save", "Limit saved",
         {"per_minute": "60"}, {"at_once": "5"}),
    Form("limits.html edit", "/admin/queues/{queue}/limits", LIMITS + "?edit=queue%20%20", limited, "Save",
         "Limit saved", {"at_once": "5"}, {"per_minute": "9999999999"}, {"at_once": "1"}),
    Form("limits.html remove", "/admin/queues/{queue}/limits/remove", LIMITS, limited, "Remove", "removed"),
    Form("limits.html remove", "/admin/queues/{queue}/limits/unshare", LIMITS, shared,
         "Remove the limit for {q}", "removed"),
    Form("limits.html pause", "/admin/queues/{queue}/limits/pause", LIMITS, limited, "Pause 10", "Paused"),

    Form("schedules.html new", SCHEDULES, SCHEDULES, scheduled, "Save", "Schedule saved",
         {"name": "{q}-2", "queue": "{q}", "kind": "audit"}, {"name": "{q}"}),
    Form("schedules.html edit", SCHEDULES, SCHEDULES + "?edit={q}", scheduled, "Save", "Schedule saved",
         {"kind": "audit"}, {"timezone": "Berlin"}, {"cron": "1 2 3 4 *", "queue": "{q}"}),
    Form(BUTTON, SCHEDULES + "/{name}/run", SCHEDULES, scheduled, "Run now {q}", "was added"),
    Form(BUTTON, SCHEDULES + "/{name}/pause", SCHEDULES, scheduled, "Pause {q}", "paused"),
    Form(BUTTON, SCHEDULES + "/{name}/resume", SCHEDULES,
         lambda store, queue: scheduled(store, queue, paused=True), "Resume {q}", "resumed"),
    Form(BUTTON, SCHEDULES + "/{name}/remove", SCHEDULES, scheduled, "Remove {q}", "removed"),
    Form("retention.html send", "/admin/retention/set", "/admin/retention?what=tasks&name={q}&days=9",
         nothing, "Save", "saved"),
    Form("retention.html send", "/admin/retention/drop", "/admin/retention",
         lambda store, queue: store.set_retention("tasks", queue, 9), "Keep indefinitely: tasks in {q}",
         "removed"),
    Form(BUTTON, "/admin/keys/{key_id}/revoke", "/admin/keys", with_key, "Revoke {q}", "revoked"),
    Form("alerts.html test", "/admin/alerts/test", "/admin/alerts", nothing, "Send test", "accepted"),
    Form(BUTTON, "/admin/alerts/{alert_id}/dismiss", "/admin/alerts", alerting, "Dismiss", "dismissed"),

    Form("answer.html answer", "/work/tasks/{task_id}", "/work/tasks/{q}", parked, "Answer", "Answered",
         {"input": "Yes, <gently>"}, {"input": "  "}),
    Form("answer.html answer", "/work/questions/{question_id}", "/work/questions/{found}", asking, "Answer",
         "Answered", {"input": "2026"}, {"input": "  "}),
    Form("work.html buttons", "/work/tasks/{task_id}", "/work?queue={q}",
         lambda store, queue: parked(store, queue, {"type": "boolean"}), "Yes", "Answered"),
    Form("review.html comments", "/work/reviews/{question_id}", "/work/reviews/{found}", in_review, "Approve",
         "Approve"),
    Form("review.html reject", "/work/reviews/{question_id}", "/work/reviews/{found}", in_review,
         "Reject and", "Reject", {"comment": "Not needed"}),
    Form("review.html comments", "/work/reviews/{question_id}", "/work/reviews/{found}", in_review,
         "Request changes", "changes", {"comment": "Add a test"}, {"comment": " "}),

    Form("team.html add", "/admin/team/tasks", "/admin/team?queue={q}", change("working"), "Add to",
         "was added", WORDS, BLANK),
    Form("team_task.html steer", CARD_ROUTE + "/tell", CARD, change("working"), "Send message",
         "Message sent", WORDS, BLANK),
    Form("team_task.html steer", CARD_ROUTE + "/redo", CARD, change("landed"), "Redo", "follow-up", WORDS,
         BLANK),
    Form(BUTTON, CARD_ROUTE + "/accept", CARD, change("unchanged"), "Accept", "Accepted"),
    Form(BUTTON, CARD_ROUTE + "/refuse", CARD, change("unchanged"), "Refuse", "Refused"),
    Form("team_macros.html retry", CARD_ROUTE + "/retry", JOB, change("failed"), "Retry", "Retrying", WORDS),
    Form("team_macros.html cancel", CARD_ROUTE + "/cancel", JOB, change("working"), "Yes, cancel",
         "cancelled"),
    Form("job_needs.html answer", "/work/questions/{question_id}", JOB, change("asking"), "Answer",
         "Answer sent", {"input": "2026"}, {"input": "  "}),
    Form("job_needs.html approve", "/work/reviews/{question_id}", JOB, change("in review"), "Approve",
         "Approve"),
    Form("agent_macros.html reply", "/work/mail/{filename}/reply", "/work", nothing, "Reply", "Reply sent",
         WORDS, BLANK),
    Form(BUTTON, "/work/mail/{filename}/read", "/work", nothing, "Mark as read", "Marked as read"),

    Form("tasks.html search", "/admin/tasks", LIST, queued, "Search", "text=gap", {"text": "gap"},
         {"labels": "="}),
    Form("retention.html preview", "/admin/retention", "/admin/retention", nothing, "Preview", "name={q}",
         {"name": "{q}"}, {"name": "nowhere"}),
    Form("charts.html filter", "/admin/charts", "/admin/charts", nothing, "Filter", "worker=gpu",
         {"worker": "gpu"}, {"model": "m" * 999}),
    Form("label_costs.html group", "/admin/costs", "/admin/costs", with_cost, "Show", "by_label=tenant",
         {"by_label": "tenant"}, {"labels": "="}),
    Form("store/macros.html prefix", "/admin/store/records/{store}", "/admin/store/records/{q}",
         lambda store, queue: store.put_record(queue, "a", 1), "Filter", "prefix=a", {"prefix": "a"}),
    Form("store/search.html search", "/admin/store/search", "/admin/store/search", nothing, "Search",
         "text=gap", {"text": "gap"}),
]
# fmt: on

# These begin or end a session, or need a pipeline. Each has a browser test of its own.
ELSEWHERE = {
    "sign_in.html key": ("/admin/sign-in", "/work/sign-in"),  # every test signs in
    "sign_in.html link": ("/sign-in",),
    "base.html sign-out": ("/admin/sign-out", "/work/sign-out"),
    "retry_choice.html start": (),  # test_retry.py
}
