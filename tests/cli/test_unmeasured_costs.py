"""Work that reports no usage is "not measured", and never costs zero."""

from tests.cli.team_commands import LEAD, here  # noqa: F401

# ruff: noqa: F811 - the imported fixture is an argument of the tests


def work(store, queue, worker, **call):
    """Finish a task, with one model call if `call` describes it."""
    task_id = store.enqueue(queue, "Summarise it")
    token = store.claim(queue, worker).fencing_token
    if call:
        store.register_job(task_id, token, f"job-{task_id}", "a-model")
        store.update_job(f"job-{task_id}", "completed", **call)
    store.submit(task_id, token, "Done.", task_id)


def test_work_without_usage_is_not_measured(cli, store, here):
    here.join(LEAD)
    work(store, "q", "plain")

    assert cli("costs").stdout == (
        "Cost not measured: no usage was reported.\n\n"
        f"Not measured, and so not included: the work of {LEAD}, plain.\n"
    )
    assert (cli.json("costs")["total_usd"], cli.json("costs")["tokens"]) == (0, 0)
    assert "$0.00" not in cli("stats", "--by", "time").stdout


def test_a_total_names_the_work_that_it_leaves_out(cli, store):
    store.define_queue("paid")
    work(store, "paid", "metered", cost_usd=1.25)
    work(store, "q", "plain")

    text = cli("costs").stdout
    assert text.startswith("1.25 USD for 1 LLM call, with tokens not measured.\n")
    assert text.endswith("not included: the work of plain.\n")
    assert "the work of" not in cli("costs", "--queue", "paid").stdout
    assert "the work of" not in cli("costs", "--day", "2020-01-01").stdout
    assert "$0.00" not in cli("stats").stdout


def test_started_workers_and_reviewers_have_names_for_people(cli, store):
    titles = {
        "team-landing@vm:/a": "reviews",
        "landing-q@vm:/a": "reviews of q",
        "landing-page@vm:/a": "landing-page (started)",
        "claude-1@vm:/a": "claude-1 (started) in vm:/a",
        "claude-1@vm:/b": "claude-1 (started) in vm:/b",
        "ann@example.com": "ann@example.com",
    }
    for worker in titles:
        work(store, "q", worker, cost_usd=1.0)

    assert {line.partition("  ")[0] for line in cli("costs").stdout.splitlines()} >= {*titles.values()}
    assert {each["name"] for each in cli.json("costs")["workers"]} == {*titles}


def test_tokens_without_a_price_are_not_free(cli, store):
    work(store, "q", "codex", usage={"input_tokens": 900})

    text = cli("costs").stdout
    assert text.startswith("Cost not measured: 1 LLM call has no price, with 900 tokens.\n")
    assert "0.00" not in text


def test_a_reported_price_of_zero_is_shown(cli, store):
    work(store, "q", "local", cost_usd=0)
    assert cli("costs").stdout.startswith("0.00 USD for 1 LLM call, with tokens not measured.\n")
