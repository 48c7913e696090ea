"""Commands and agents leave a Python app's tasks to the app, and messages say how to start it."""

import asyncio

import pytest

import tessera
from tessera.team.joined.tools import tool_sets

pytestmark = pytest.mark.costly

APP = """
import tessera

app = tessera.App(queue="payouts")

@app.task
async def payout(context: tessera.TaskContext, n: int) -> str:
    await context.step("quote", lambda: n)
    await context.approval("Pay?")
    return await context.step("pay", lambda: "paid")
"""


@pytest.fixture
def approved(cli, store, tmp_path):
    """A pipeline `p1` that has been approved, and has yet to pay."""
    (tmp_path / "payouts.py").write_text(APP)
    store.define_queue("payouts")
    cli("enqueue", "payouts", "payout", '{"n": 2}', "--id", "p1")
    run_app(cli)
    cli("answer", "p1", "true")


def run_app(cli):
    with cli.process("work", "payouts:app", "--once") as worker:
        _, errors = worker.communicate()
        assert worker.returncode == 0, errors


@pytest.mark.parametrize("options", [(), ("--kind", "payout"), ("--parallel", "3")])
def test_a_command_leaves_a_pipeline_to_its_app(any_cli, store, approved, cli, options) -> None:
    words = None if "--kind" in options else cli("enqueue", "payouts", "Say hello").stdout.strip()
    result = any_cli("work", "payouts", "--drain", "--poll", "0.01", *options, "--", "cat")

    assert "tessera work MODULE:APP" in result.output
    assert (store.task("p1").state, store.task("p1").attempts) == ("ready", 1)
    assert words is None or store.task(words).state == "done"
    run_app(cli)
    assert store.results("p1")[-1].output == "paid"


def test_an_agent_cannot_claim_a_pipeline(store, approved) -> None:
    async def execute(tool, arguments):
        return store.door.call(tool.row.name, tool.ask(arguments)[1])

    result = asyncio.run(tool_sets.call("core", "claim", {"queue": "payouts", "worker": "agent"}, execute))
    assert not result.is_error
    assert store.task("p1").state == "ready"


@pytest.mark.parametrize("command", [("results", "payouts"), ("tasks", "show", "p1")])
def test_messages_advise_the_app(cli, approved, command) -> None:
    output = cli(*command).output
    assert "tessera work MODULE:APP" in output
    assert "claude" not in output


def test_an_unknown_function_is_named(cli, store, approved) -> None:
    enqueue = ("enqueue", "payouts", "payot", '{"n": 2}', "--id", "typo")
    commands = [enqueue, ("status",), ("tasks", "show", "typo"), ("results", "payouts")]
    with cli.process("work", "payouts:app"):
        cli("tasks", "wait", "p1")
        results = [cli(*each) for each in commands] + [cli(*enqueue, "--wait", "--timeout", "0", code=1)]

    for result in results:
        assert "named 'payot'" in " ".join(result.output.split())
        assert "-- " not in result.output


@pytest.mark.parametrize("queue", ["refunds", "urgent"])
def test_a_command_gets_an_unstarted_python_task_only_by_naming_its_kind(any_cli, cli, store, queue) -> None:
    app = tessera.App(store, queue="refunds")

    @app.task
    def refund(order: int) -> str:
        return "refunded"

    task_id = refund.options(queue=queue).enqueue(7).task_id
    words = cli("enqueue", queue, "Say hello").stdout.strip()
    work = ("work", queue, "--drain", "--poll", "0.01")

    assert "--kind refund" in any_cli(*work, "--", "echo", "hello").output
    assert (store.task(task_id).state, store.task(words).state) == ("ready", "done")
    any_cli(*work, "--kind", "refund", "--", "echo", "hello")
    assert store.task(task_id).state == "done"
