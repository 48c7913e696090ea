"""`tessera work` left alone: limits, logins, sleep, a closed terminal and whole answers."""

from __future__ import annotations

import json
import os
import shlex
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tessera.client import AsyncTessera
from tessera.core import retries
from tessera.core.runtime import real_runtime
from tessera.monitoring.alerts.details import details_of
from tessera.monitoring.alerts.messages import title_of
from tessera.worker import Worker, circuit_breaker, link, program, silence
from tessera.worker.circuit_breaker import AgentAccount
from tessera.worker.command_handler import CommandHandler, Unattended
from tessera.worker.worker import Shutdown
from tests.cli.scripts import script
from tests.monitoring.alerts.rules import poll_once
from tests.wake.conftest import until

pytestmark = pytest.mark.costly

WORK = ("work", "q", "--worker", "w1", "--poll", "0.05")
TESSERA = f"{shlex.quote(sys.executable)} -m tessera.cli.main"
# What Claude Code 2.1.357 prints on stdout, and Codex 0.177.3 on stderr after its prompt.
LIMITS = {
    "claude": 'echo "You\'ve hit your 5-hour limit \u00b7 resets $(date -u -d 3hours +%-I:%M%P) (UTC)"',
    "codex": 'cat >&2; echo "ERROR: You\u2019ve hit your usage limit. Try again in 3 hours." >&2',
}
LOGINS = [
    ("claude", "echo 'Not logged in \u00b7 Please run /login'"),
    ("claude", "echo 'Failed to authenticate. API Error: 401 OAuth token has expired'"),
    ("codex", "echo 'ERROR: unexpected status 401 Unauthorized: Token expired' >&2"),
]
PASSED_ON = [
    ("claude", "Invalid API key \u00b7 Please run /login"),
    ("claude", "Invalid API key \u00b7 Fix external API key"),
    ("claude", "Credit balance is too low"),
    ("codex", "ERROR: Your access token could not be refreshed. Please log out and sign in again."),
]


def outcomes(store) -> list[tuple[str, int]]:
    return [(task.state, task.failures) for task in store.tasks("q").tasks]


def finish(process, code: int = 0) -> str:
    _, stderr = process.communicate(timeout=120)
    assert process.returncode == code, stderr
    return stderr


@pytest.fixture
def short_leases(store, monkeypatch) -> None:
    """Leases of 9 s. They are renewed 3 s early, because a busy machine can miss their last second."""
    monkeypatch.setattr(program, "RENEWAL_SECONDS_MAX", 3)
    store.define_queue("q", lease_seconds=9, heartbeat_seconds=60, max_attempts=1)


@pytest.mark.usefixtures("short_leases")
@pytest.mark.parametrize(("name", "state"), [("claude", "dead"), ("other", "done")])
def test_by_default_only_an_agent_programs_silence_is_limited(cli, store, monkeypatch, name, state) -> None:
    monkeypatch.setattr(program, "DEFAULT_LEASE_SECONDS", 9)
    monkeypatch.setattr(program, "AGENT_SILENCE_SECONDS", 15)
    task_id = store.enqueue("q", "Think")
    waits = """until grep -q '"fencing_token":[3-9]' "$TESSERA_LEASE_FILE"; do sleep 1; done"""

    cli(*WORK, "--drain", "--", "env", script(name, waits if state == "done" else "sleep 1000"))

    task = store.task(task_id)
    assert (task.state, "printed nothing for 15 s" in (task.last_error or "")) == (state, state == "dead")


@pytest.mark.parametrize(("settings", "limit"), [({}, None), ({"lease_seconds": 600}, 600)])
def test_a_lease_limits_silence_if_it_was_set_even_to_its_default(store, settings, limit) -> None:
    store.define_queue("dumps", **settings)
    store.enqueue("dumps", "Dump")
    worker = Worker("dumps", store.as_key(store.issue_key(queues=["dumps"]).key))

    @worker.handles()
    async def read_limit(lease, context):
        return await program.CommandLimits(None, is_agent=False)._silence_limit(context.held_lease, 600)

    report = worker.run_once()
    assert (report.word, report.output) == ("done", limit)


@pytest.fixture
def short_silence(monkeypatch) -> None:
    monkeypatch.setattr(silence, "REPORT_SECONDS_MIN", 1)
    monkeypatch.setattr(silence, "CHECK_SECONDS", 0.05)
    monkeypatch.setattr(silence, "POLL_SECONDS", 0.2)


@contextmanager
def command_running(store, *, expects_success: bool = True) -> Iterator[None]:
    """Run a command that prints when the file `print` appears, and ends when the block does."""
    body = "until test -e end; do test -e print && echo on; sleep 0.05; done; " + str(expects_success).lower()
    worker = Worker("q", store.as_key(store.issue_key(queues=["q"]).key), name="w1")
    account = AgentAccount(worker.finish, print, real_runtime(), program=None, may_wait=False, may_stop=True)
    unattended = Unattended(program.CommandLimits(None, is_agent=False), account, Shutdown())
    worker.handles()(CommandHandler(("sh", "-c", body), {}, unattended=unattended))
    with ThreadPoolExecutor() as pool:
        run = pool.submit(worker.run_once)
        try:
            yield
        finally:
            Path("end").touch()
        run.result()


def open_questions(store) -> list:
    return store.questions(open=True).questions


@pytest.mark.usefixtures("short_silence")
def test_a_long_silence_needs_attention_until_the_command_prints(cli, store) -> None:
    task_id = store.enqueue("q", "Dump the orders")

    with command_running(store):
        until(lambda: open_questions(store), "the report")
        (problem,) = json.loads(cli("status", "--json").stdout)["attention"]
        (alert,) = poll_once(store, real_runtime())
        Path("print").touch()
        until(lambda: not open_questions(store), "the withdrawal")

    assert (problem["type"], problem["task_id"]) == ("idle", task_id)
    assert problem["summary"].startswith("Dump the orders: no output from its command since")
    assert title_of(details_of(alert)) == 'q: "Dump the orders" is silent'
    assert outcomes(store) == [("done", 0)]


@pytest.mark.usefixtures("short_silence")
def test_a_report_of_silence_ends_with_its_attempt(cli, store) -> None:
    task_id = store.enqueue("q", "Dump")
    killed = store.claim("q", "killed")
    left = store.ask(task_id, killed.fencing_token, "Silent", purpose="problem", subject={"kind": "idle"})
    store.release(task_id, killed.fencing_token)

    with command_running(store, expects_success=False):
        until(lambda: [each.asked_by for each in open_questions(store)] == ["w1"], "the new report")

    assert store.question(left.question_id).withdrawn_at
    assert (outcomes(store), open_questions(store)) == ([("ready", 1)], [])


@pytest.mark.usefixtures("short_leases")
def test_a_silent_command_is_stopped_before_its_retry_and_its_output_is_kept(any_cli, store) -> None:
    store.define_queue("q", max_attempts=2)
    task_id = store.enqueue("q", "Ask")
    hangs = "echo start >> runs; trap 'sleep 3; echo end >> runs; exit' TERM; "
    hangs += "echo 'Go on? [y/N]'; sleep 60 & wait"

    any_cli(*WORK, "--parallel", "2", "--drain", "--", script("claude", hangs))

    assert Path("runs").read_text().split() == ["start", "end", "start", "end"]
    assert store.task(task_id).last_error == (
        "the command printed nothing for 9 s, and was stopped. To allow more, use --timeout. "
        "Its last output:\nGo on? [y/N]"
    )


@pytest.mark.usefixtures("short_leases")
def test_only_a_timeout_limits_the_total_time(cli, store) -> None:
    silent, endless = (
        store.enqueue("q", words) for words in ("sleep 12", "while sleep 0.5; do echo on; done")
    )

    cli(*WORK, "--parallel", "2", "--timeout", "22", "--drain", "--", "sh")

    assert store.task(silent).state == "done"
    assert "ran for 22 s, and was stopped. To allow more, raise --timeout" in store.task(endless).last_error


@pytest.mark.usefixtures("short_leases")
def test_output_renews_a_lease_that_is_shorter_than_a_heartbeat(cli, store) -> None:
    store.enqueue("q", "sleep 1; for each in $(seq 18); do echo on; sleep 1; done")

    cli(*WORK, "--drain", "--", "sh")

    assert outcomes(store) == [("done", 0)]


def test_a_command_starts_under_a_lease_that_is_no_longer_than_its_safety_margin(
    cli, store, monkeypatch
) -> None:
    monkeypatch.setattr(link, "MARGIN_SECONDS_MAX", 30)
    store.define_queue("q", lease_seconds=30, heartbeat_seconds=600, max_attempts=1)
    store.enqueue("q", "echo ok")

    cli(*WORK, "--drain", "--", "sh")

    assert outcomes(store) == [("done", 0)]


def test_a_command_can_use_its_first_token_late_and_clean_up_after_parking(cli, store) -> None:
    store.define_queue("q", lease_seconds=12, heartbeat_seconds=60)
    park = f'{TESSERA} park "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" "May I?"'
    task_id = store.enqueue("q", f"sleep 5; {park}; sleep 9; touch cleaned")

    cli(*WORK, "--once", "--", "sh")

    assert (store.task(task_id).park_reason, Path("cleaned").exists()) == ("May I?", True)


def test_cancelled_commands_are_found_with_one_request_and_without_a_heartbeat(
    cli, store, monkeypatch
) -> None:
    requests = Counter()
    find_tasks = AsyncTessera.find_tasks

    async def cancel_all_later(self, **fields):
        requests["find"] += 1
        page = await find_tasks(self, **fields)
        if requests["find"] == 2:
            store.cancel_tasks([each.task_id for each in store.tasks("q").tasks], "Wrong.")
        return page

    monkeypatch.setattr(AsyncTessera, "find_tasks", cancel_all_later)
    store.define_queue("q", heartbeat_seconds=600)
    store.enqueue("q", "true")
    cli(*WORK, "--drain", "--", "sh")
    assert not requests

    for _ in range(20):
        store.enqueue("q", "sleep 100; touch finished")
    result = cli(*WORK, "--parallel", "20", "--drain", "--", "sh")

    assert requests["find"] < 10  # three, unless the machine is busy
    assert not Path("finished").exists()
    assert result.stderr.count("the task was cancelled") == 20


@pytest.mark.parametrize("name", ["claude", "codex", "llm.sh"])
def test_an_unwatched_drain_exits_at_a_usage_limit(cli, store, name) -> None:
    for words in "abc":
        store.enqueue("q", words)

    result = cli(
        *WORK, "--drain", "--", script(name, f"{LIMITS.get(name, LIMITS['claude'])}; exit 1"), code=1
    )

    assert "the account is limited until" in result.stderr
    assert "--wait" in result.stderr
    assert outcomes(store) == [("ready", 0)] * 3
    assert store.claim("q", "another")


def test_a_usage_limit_pauses_only_its_worker_and_status_shows_it(cli, store) -> None:
    for words in "ab":
        store.enqueue("q", words)
    command = script("claude", f"echo run >> runs; {LIMITS['claude']}; exit 1")

    with cli.process(*WORK, "--drain", "--wait", "--", command) as worker:
        until(lambda: "w1 waits for its provider, until " in cli("status").stdout, "the pause")
        cli("work", "q", "--drain", "--", "cat")
        finish(worker)

    assert (outcomes(store), Path("runs").read_text()) == ([("done", 0)] * 2, "run\n")


def test_the_command_that_a_pause_names_ends_it(cli, store) -> None:
    store.enqueue("q", "a")
    command = script("claude", f"test -e seen && exit; touch seen; {LIMITS['claude']}; exit 1")
    remedy = "tessera limits pause q 0 --resource worker:w1"

    with cli.process(*WORK, "--drain", "--wait", "--", command) as worker:
        until(lambda: remedy in cli("status").stdout, "the pause")
        cli(*remedy.split()[1:])
        assert remedy in finish(worker)

    assert outcomes(store) == [("done", 0)]


def test_an_outage_uses_no_attempt_until_it_has_lasted_for_hours(cli, store, monkeypatch) -> None:
    monkeypatch.setattr(circuit_breaker, "FIRST_PAUSE_SECONDS", 0)
    monkeypatch.setattr(retries, "OUTAGE_PAUSES_SECONDS", (0.01,) * 4)
    for words in ("4", "5"):
        store.enqueue("q", words)
    body = "n=$(cat); echo >> $n; test $(wc -l < $n) -gt $n || { echo 'API Error: 529 Overloaded'; exit 1; }"

    cli(*WORK, "--drain", "--", script("claude", body))

    assert outcomes(store) == [("done", 0), ("done", 1)]


def test_an_unwatched_drain_exits_in_a_long_outage(cli, store, monkeypatch) -> None:
    monkeypatch.setattr(circuit_breaker, "FIRST_PAUSE_SECONDS", 120)
    store.enqueue("q", "a")

    result = cli(*WORK, "--drain", "--", script("claude", "echo 'API Error: 529 Overloaded'; exit 1"), code=1)

    assert "the provider is unavailable" in result.stderr
    assert outcomes(store) == [("ready", 0)]


def test_a_rate_limit_without_a_reset_is_waited_out(cli, store, monkeypatch) -> None:
    monkeypatch.setattr(circuit_breaker, "FIRST_PAUSE_SECONDS", 1)
    store.enqueue("q", "a")
    limited = "test -e seen && exit; touch seen; echo 'API Error: Request rejected (429)'; exit 1"

    cli(*WORK, "--drain", "--", script("claude", limited))

    assert outcomes(store) == [("done", 0)]


@pytest.mark.parametrize(("name", "message"), LOGINS)
def test_a_missing_login_stops_the_worker_after_its_running_tasks(cli, store, name, message) -> None:
    for words in ("slow", "b", "c"):
        store.enqueue("q", words)
    command = script(name, f'test "$(cat)" = slow && sleep 2 && exit; {message}; exit 1')

    result = cli(*WORK, "--parallel", "2", "--", command, code=1)

    assert "No attempt was used." in result.stderr
    assert f"Start `{name}` by hand, and log in" in result.stderr
    assert outcomes(store) == [("done", 0), ("ready", 0), ("ready", 0)]


@pytest.mark.parametrize(("name", "message"), PASSED_ON)
def test_an_agent_programs_missing_login_is_recognized_behind_a_script(cli, store, name, message) -> None:
    for words in "abc":
        store.enqueue("q", words)
    command = script("ask.sh", f"echo '{message}'; exit 1")

    stderr = cli(*WORK, "--drain", "--", command, code=1).stderr

    assert f"{name} is not logged in" in stderr or f"{name} has no credit left" in stderr
    assert outcomes(store) == [("ready", 0)] * 3
    cli(*WORK, "--drain", "--keep-going", "--", command)
    assert outcomes(store) == [("dead", 3)] * 3


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("claude", "echo 'Prompt is too long'"),
        ("codex", "cat >&2; echo 'ERROR: invalid request' >&2"),
        ("codex", "head -n 2 >&2"),
        ("other", "echo 'API Error: 429 Too Many Requests'"),
        ("other", "echo 'You have reached your daily export limit. Try again in 6 hours.'"),
        ("other", "echo 'Your access token could not be refreshed'"),
        ("other", "echo 'Missing environment variable: REGION'"),
    ],
)
def test_bad_inputs_still_fail(cli, store, name, text) -> None:
    store.enqueue("q", "Translate:\nYou've hit your usage limit. Try again in 3 hours.")

    cli(*WORK, "--drain", "--", script(name, f"{text}; exit 1"))

    assert outcomes(store) == [("dead", 3)]


@pytest.mark.parametrize("lease_seconds", [9, 600])
def test_a_sleep_costs_nothing(any_cli, store, pipe, lease_seconds) -> None:
    store.define_queue("q", lease_seconds=lease_seconds, backoff_base_seconds=30)
    task_id = store.enqueue(
        "q", f"exec 3>{pipe.path}; echo $$ >&3; until test -e go; do echo on; sleep 1; done"
    )

    with any_cli.process(*WORK, "--parallel", "2", "--drain", "--", "sh") as worker:
        command = int(pipe.line())
        for pid in (worker.pid, command):
            os.kill(pid, signal.SIGSTOP)
        until(lambda: _has_expired(store, task_id), "the expiry")
        time.sleep(3)  # the first two seconds of a stop could be a busy machine's delay
        for pid in (command, worker.pid):
            os.kill(pid, signal.SIGCONT)
        until(lambda: store.task(task_id).fencing_token > 1, "a new lease")
        Path("go").touch()
        stderr = finish(worker)

    assert outcomes(store) == [("done", 0)]
    assert "lost" not in stderr


def _has_expired(store, task_id: str) -> bool:
    return (store.task(task_id).expires_at or "") < store.health().time


@pytest.mark.parametrize("options", [(), ("--processes", "2")])
def test_a_closed_terminal_releases_the_task(cli, store, pipe, options) -> None:
    store.enqueue("q", f"exec 3>{pipe.path}; trap 'touch asked; exit' TERM; echo on >&3; sleep 60 & wait")

    with cli.process(*WORK, *options, "--", "sh") as worker:
        assert pipe.line() == "on"
        worker.stderr.close()
        worker.send_signal(signal.SIGHUP)
        worker.send_signal(signal.SIGHUP)
        worker.wait(120)

    assert (outcomes(store), Path("asked").exists()) == ([("ready", 0)], True)


def test_a_signal_to_every_process_is_not_the_tasks_failure(cli, store, pipe) -> None:
    store.enqueue("q", f"exec 3>{pipe.path}; echo $$ >&3; exec sleep 60")

    with cli.process(*WORK, "--grace", "60", "--", "sh") as worker:
        command = int(pipe.line())
        worker.terminate()
        os.kill(command, signal.SIGTERM)
        finish(worker)

    assert outcomes(store) == [("ready", 0)]


def test_an_answer_that_a_full_disk_may_have_cut_off_is_no_result(cli, store) -> None:
    task_id = store.enqueue("q", 'echo Half; ln -s /dev/full "$(dirname "$TESSERA_LEASE_FILE")/probe"')

    result = cli(*WORK, "--drain", "--", "sh", code=1)

    assert program.DISK_FULL in result.stderr
    assert (store.task(task_id).state, store.results(task_id)) == ("ready", [])


@pytest.mark.parametrize("text", ["head -c 50000000 /dev/zero", "head -c 70000000 /dev/zero; sleep 60"])
def test_an_oversized_answer_is_not_paid_for_again(cli, store, monkeypatch, text) -> None:
    monkeypatch.setattr(program, "STDOUT_FILE_BYTES_MAX", 60_000_000)
    store.enqueue("q", text)

    cli(*WORK, "--drain", "--", "sh")

    assert outcomes(store) == [("dead", 1)]


def test_an_oversized_answer_is_logged_without_secrets(cli, store, enqueue) -> None:
    task_id = enqueue()
    secret = "ghp_" + "a1B2" * 9

    cli(*WORK, "--drain", "--", "sh", "-c", f"echo A costly answer {secret}; seq 300000")

    assert "A costly answer" in cli("logs", task_id).stdout
    assert secret not in str(store.transcript(task_id))


def test_a_task_that_alone_meets_a_rate_limit_fails(cli, store, monkeypatch) -> None:
    monkeypatch.setattr(circuit_breaker, "FIRST_PAUSE_SECONDS", 1)
    for words in ("huge", "b"):
        store.enqueue("q", words)
    command = script("claude", "test $(cat) = b || { echo 'API Error: Request rejected (429)'; exit 1; }")

    cli(*WORK, "--drain", "--", command)

    assert outcomes(store) == [("dead", 3), ("done", 0)]


def test_keep_going_ends_although_a_rate_limit_names_no_reset(cli, store) -> None:
    store.enqueue("q", "huge")
    command = script("claude", "echo 'API Error: Request rejected (429)'; exit 1")

    cli(*WORK, "--drain", "--keep-going", "--", command)

    assert outcomes(store) == [("dead", 3)]


def test_a_silent_command_is_stopped_after_its_lease_was_shortened(cli, store) -> None:
    store.define_queue("q", lease_seconds=15, max_attempts=1, heartbeat_seconds=2)
    shorten = f"{TESSERA} queues define q --lease-seconds 8 --max-attempts 1"
    task_id = store.enqueue("q", f"{shorten}; echo on; sleep 90")

    cli(*WORK, "--drain", "--", "sh")

    assert "printed nothing" in store.task(task_id).last_error


def test_a_command_that_renews_its_own_lease_is_not_silent(cli, store) -> None:
    store.define_queue("q", lease_seconds=18, heartbeat_seconds=60)
    renew = f'{TESSERA} heartbeat "$TESSERA_TASK_ID" 1 --renew > /dev/null'
    store.enqueue("q", f'sleep 9.4; {renew}; sleep 9; {TESSERA} submit "$TESSERA_TASK_ID" 2 1')

    cli(*WORK, "--once", "--", "sh")

    assert outcomes(store) == [("done", 0)]


def test_waking_from_sleep_is_not_taken_for_silence(cli, store, monkeypatch) -> None:
    time_ns = time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: time_ns() + Path("asleep").exists() * 3_600 * 10**9)
    store.define_queue("q", heartbeat_seconds=60)
    for number in range(4):
        store.enqueue("q", "sleep 2; touch asleep; sleep 5", delay_seconds=0.3 * number)

    cli(*WORK, "--parallel", "4", "--drain", "--", "sh")

    assert outcomes(store) == [("done", 0)] * 4
