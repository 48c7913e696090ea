"""The retries, time limit and recovery that an app's tasks get, in queues that others have created."""

import pytest

import tessera


def run_until_it_ends(cluster, script, settings=None, **options):
    """Run one task, whose attempts act as the words of `script` say. Return it, and their start times."""
    starts = []
    actions = iter(script.split())

    def start_worker():
        node = cluster.node(has_watchdog=False)
        app = tessera.App(node.store, queue="q", **settings or {})

        @app.task(**options)
        def charge(context: tessera.SyncTaskContext) -> None:
            starts.append(cluster.now)
            action = next(actions)
            if "step" in action:
                for number in range(len(starts)):
                    context.options(key=str(number)).step("work", int)
                cluster.sleep(1)
            if "crash" in action:
                start_worker()
                node.kill()
            if "stop" in action:
                start_worker()
                node.worker.stop()
            if action == "fail":
                raise ConnectionError
            cluster.sleep(0 if action == "return" else 700)

        name = {"name": "restarted"} if "same-name" in script else {}
        node.run(lambda: app.worker(**node.settings | name, poll_seconds=5))

    start_worker()
    cluster.sleep(1)
    task_id = cluster.store.enqueue(queue="q", kind="charge", brief={})
    cluster.until(lambda: cluster.store.task(task_id).state in ("done", "dead"), 2_000)
    return cluster.store.task(task_id), starts


@pytest.mark.parametrize(
    ("script", "queue", "settings", "options", "state"),
    [
        ("crash", {}, {}, {"retries": 0}, "dead"),
        ("crash-same-name", {}, {}, {"retries": 0}, "dead"),
        ("crash", {"max_crashes": 4}, {"max_attempts": 1}, {}, "dead"),
        ("crash", {"max_attempts": 1}, {}, {}, "dead"),
        ("stop", {}, {}, {"retries": 0}, "dead"),
        ("crash fail", {}, {}, {"retries": 1}, "dead"),
        ("fail crash", {}, {}, {"retries": 1}, "dead"),
        ("fail step-crash step-crash return", {}, {}, {"retries": 1}, "done"),
        ("crash crash return", {}, {"max_attempts": 1, "max_crashes": 3}, {}, "done"),
        ("crash fail crash fail crash return", {}, {}, {}, "done"),
        ("crash crash crash", {"max_crashes": 0}, {}, {}, "dead"),
    ],
)
def test_chosen_retries_bound_crashes(cluster, script, queue, settings, options, state):
    cluster.store.define_queue("q", **queue)
    task, starts = run_until_it_ends(cluster, script, settings, **options)

    assert (task.state, len(starts)) == (state, len(script.split()))


@pytest.mark.costly
def test_a_plain_queue_gives_an_app_its_hour_and_its_recovery(cluster):
    before = cluster.store.define_queue("q")
    task, starts = run_until_it_ends(cluster, "crash long")

    assert (task.state, task.failures, len(starts)) == ("done", 0, 2)
    assert starts[1] - starts[0] < 36  # with a poll
    assert cluster.store.queues() == [before]


def test_a_task_without_retries_cleans_up_after_its_crash(cluster):
    effects = []

    def start_worker():
        node = cluster.node(has_watchdog=False)
        app = tessera.App(node.store)

        @app.task(retries=0)
        def order(context: tessera.SyncTaskContext) -> None:
            context.step("reserve", lambda: effects.append("reserve"))
            try:
                context.step("charge", lambda: (effects.append("charge"), cluster.sleep(1), node.kill()))
            finally:
                context.step("release", lambda: effects.append("release"))

        node.run(lambda: app.worker(**node.settings))
        return order

    start_worker().enqueue()
    cluster.until(lambda: not cluster.nodes[0].is_alive)
    start_worker()
    cluster.until(lambda: "release" in effects)

    assert effects == ["reserve", "charge", "release"]
