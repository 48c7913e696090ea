"""`--needs` waits for success and `--after` for any end. A blocked task hangs nothing."""

import pytest

from tessera.core import needs

DRAIN = ("work", "q", "--drain", "--poll", "0.01", "--")
UNLESS_BACKUP = ("sh", "-c", "! grep -q backup")


@pytest.fixture
def failed(cli, store):
    """The output of a worker under which `backup` has failed."""
    store.define_queue("q", max_attempts=1)
    cli("enqueue", "q", "backup", "--id", "backup")
    cli("enqueue", "q", "lint", "--id", "lint")
    cli("enqueue", "q", "purge", "--id", "purge", "--needs", "backup", "--after", "lint")
    cli("enqueue", "q", "report", "--id", "report", "--after", "purge")
    cli("enqueue", "q", "tidy", "--id", "tidy", "--after", "backup", "--depends-on", "lint")
    return cli(*DRAIN, *UNLESS_BACKUP)


def states(store, *task_ids):
    return [store.task(task_id).state for task_id in task_ids]


def test_a_task_runs_only_after_a_successful_retry(cli, store, failed) -> None:
    assert states(store, "backup", "purge", "report", "tidy") == ["dead", "waiting", "waiting", "done"]
    assert "2 in q blocked by a failed task" in failed.output

    cli("retry", "backup")
    assert store.task("purge").wait_reason == "dependencies"
    cli(*DRAIN, "cat")
    assert states(store, "purge", "report") == ["done", "done"]


def test_the_first_id_leads_to_a_retry_that_has_failed_too(cli, store, failed) -> None:
    cli("retry", "backup")
    assert "already" in cli("retry", "backup", code=1).output
    cli(*DRAIN, *UNLESS_BACKUP)
    cli("retry", "backup")
    cli(*DRAIN, "cat")
    assert states(store, "purge") == ["done"]


def test_the_answer_waives_only_the_failure_that_the_question_named(store) -> None:
    def fail(task_id):
        lease = store.claim("q", "w", kinds=[task_id])
        store.submit(
            task_id, lease.fencing_token, None, ok=False, error="no", retry=False, idempotency_key=task_id
        )

    store.define_queue("q")
    for name in ("lint", "backup"):
        store.enqueue(queue="q", kind=name, brief={}, task_id=name)
    store.enqueue(queue="q", kind="purge", brief={}, task_id="purge", needs=["lint", "backup"])
    fail("lint")
    store.resume("purge", "run")
    fail("backup")

    assert store.claim("q", "w") is None
    store.resume("purge", "run")
    lease = store.claim("q", "w")
    copy = store.enqueue(queue="q", kind="next", brief={}, labels=lease.labels)
    assert (lease.task_id, store.claim("q", "w").task_id) == ("purge", copy)


@pytest.mark.parametrize("column", ["needs", "depends_on"])
def test_a_sheet_has_the_same_two_words(cli, store, tmp_path, column) -> None:
    sheet = tmp_path / "tasks.csv"
    sheet.write_text(f"task_id,step,{column},after\nfirst,backup,,\npurge,purge,first,\ntidy,tidy,,first\n")
    store.define_queue("q", max_attempts=1)
    cli("enqueue", "q", "--file", str(sheet))
    cli(*DRAIN, *UNLESS_BACKUP)

    assert states(store, "first", "purge", "tidy") == ["dead", "waiting", "done"]


def test_a_person_lets_a_blocked_task_run(cli, store, failed) -> None:
    cli("answer", "purge", "run")
    cli(*DRAIN, "cat")
    assert states(store, "purge", "report") == ["done", "done"]


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (("status",), 0),
        (("tasks", "show", "purge"), 0),
        (("tasks", "show", "report"), 0),
        (("tasks", "wait", "report"), 1),
        (("enqueue", "q", "more", "--depends-on", "report", "--wait"), 1),
        (("enqueue", "q", "more", "--depends-on", "backup", "--wait"), 1),
        (("enqueue", "q", "more", "--depends-on", "backup"), 0),
    ],
)
def test_the_reason_and_the_remedy_are_shown(cli, failed, arguments, code) -> None:
    assert "tessera retry backup" in " ".join(cli(*arguments, code=code).output.split())


def test_a_script_cannot_claim_a_blocked_task(any_cli, store) -> None:
    any_cli("enqueue", "q", "backup", "--id", "backup")
    any_cli("cancel", "backup")
    any_cli("enqueue", "q", "purge", "--id", "purge", "--needs", "backup")
    any_cli("claim", "q")
    assert store.task("purge").attempts == 0


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("t.csv", "task_id,Depends on,After,n\na,,,1\nb,a,,2\nc,,a,3\n"),
        ("t.jsonl", '{"task_id":"a"}\n{"task_id":"b","depends_on":["a"]}\n{"task_id":"c","after":["a"]}\n'),
    ],
)
def test_a_files_fields_mean_what_the_options_mean(cli, store, tmp_path, name, text) -> None:
    (tmp_path / name).write_text(text)
    cli("enqueue", "q", "--file", name)
    store.cancel("a", "No.")
    assert states(store, "b", "c") == ["waiting", "ready"]


def test_a_column_named_after_is_input_in_a_table_without_ids(cli, store, tmp_path) -> None:
    (tmp_path / "t.csv").write_text("before,after\nold,new\n")
    task_id = cli("enqueue", "q", "--file", "t.csv").stdout.strip()
    assert store.task(task_id).brief == {"before": "old", "after": "new"}


def test_a_plans_items_need_each_other(cli, store, tmp_path) -> None:
    (tmp_path / "plan.md").write_text("- [ ] Back up id=a\n- [ ] Purge after=a\n")
    first, second = cli("enqueue", "q", "--file", "plan.md").stdout.split()
    store.cancel(first, "No.")
    assert needs.RUN in store.task(second).park_reason


@pytest.mark.costly
def test_a_cancelled_command_has_stopped_before_its_lock_is_taken(cli, store, pipe, tmp_path) -> None:
    store.define_queue("q", heartbeat_seconds=5, miss_limit=10)
    cli("enqueue", "q", "first", "--id", "first", "--lock", "db")
    cli("enqueue", "q", "second", "--id", "second", "--lock", "db")
    script = f"""
        if grep -q first; then
            echo started > {pipe.path}
            while true; do echo first >> log; sleep 0.05; done
        else echo second >> log; fi"""
    with cli.process(
        "work", "q", "--parallel", "2", "--drain", "--poll", "0.05", "--", "sh", "-c", script
    ) as worker:
        pipe.line()
        expires_at = store.task("first").expires_at
        cli("cancel", "first")
        worker.communicate()

    assert (tmp_path / "log").read_text().split()[-1] == "second"
    assert store.task("second").updated_at < expires_at  # the worker has confirmed the stop
