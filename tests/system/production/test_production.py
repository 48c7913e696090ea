"""With default settings, bad tasks, deployments and outages repeat no step that was not killed."""

import sys
import time

import pytest

import tessera
from tests.support.long_runs import LONG
from tests.system.agents.waiting import until
from tests.system.production import workload
from tests.system.production.fleet import Fleet

WAVES, WAVE_SIZE, OUTAGE_SECONDS = (5, 40, 60) if LONG else (3, 6, 24)
BAD = (workload.segfault, workload.block, workload.hang, workload.leave)


def enqueue(fleet, task, *arguments):
    with workload.app.using(fleet.store):
        return task.enqueue(*arguments).task_id


def ended(fleet, task_id):
    until(lambda: fleet.store.task(task_id).state in ("done", "dead"), f"{task_id} on {fleet.kind}", 600)
    return fleet.store.task(task_id)


def survive(fleet):
    # One process at first: a rival could take the tasks of one that is paused after the outage.
    healthy = []
    workers = [fleet.start("--processes", "1")]

    def wave():
        first = len(healthy)
        for number in range(first, first + WAVE_SIZE):
            task = workload.pipeline if number % 3 else workload.sync_pipeline
            healthy.append(enqueue(fleet, task if number else workload.single_attempt, number))
        until(lambda: any(step[1] >= first + 2 for step in fleet.effects("step")), "steps to start", 600)

    wave()
    with fleet.outage():
        time.sleep(OUTAGE_SECONDS)  # longer than a lease
    for task_id in healthy[:3]:  # before any process dies, so that no death excuses a repetition
        ended(fleet, task_id)
    workers.append(fleet.start("--processes", "1"))
    bad = {task: enqueue(fleet, task) for task in BAD}
    wave()
    until(lambda: fleet.effects("death"), "a crash")
    stopped = 0
    for _ in range(WAVES - 2):
        wave()
        for worker in workers[stopped:]:
            worker.terminate()
        stopped = len(workers)
        workers.append(fleet.start("--processes", "2"))

    for number, task_id in enumerate(healthy):
        task = ended(fleet, task_id)
        assert task.state == "done", (fleet.kind, task.last_error)
        assert fleet.store.results(task_id)[-1].output == [number * stage for stage in (1, 2, 2, 3)]
    assert ended(fleet, bad[workload.block]).state == "done"
    assert "SystemExit" in ended(fleet, bad[workload.leave]).last_error
    if LONG:
        assert ended(fleet, bad[workload.segfault]).state == "dead"
        assert [worker.wait(300) for worker in workers[:-1]] == [0] * stopped

    steps = fleet.effects("step")
    dead = {pid for (pid,) in fleet.effects("death")}
    repeated = [
        step for index, step in enumerate(steps) if step[1:] in (each[1:] for each in steps[index + 1 :])
    ]
    for pid, number, stage, _ in repeated:
        assert pid in dead, (fleet.kind, number, stage)
        assert number not in range(3)
        assert stage == max(step[2] for step in steps if step[:2] == (pid, number))
    assert fleet.store.verify().findings == []
    sys.stdout.write(
        f"{fleet.kind}: {len(steps)} steps, {len(repeated)} repeated after {len(dead)} crashes\n"
    )


@pytest.mark.external
def test_pipelines_survive_bad_tasks_deployments_and_an_outage(tmp_path):
    with Fleet("postgres", tmp_path) as fleet, fleet.explaining_failures():
        survive(fleet)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["file", "http"])
def test_pipelines_survive_on_other_stores(kind, tmp_path):
    with Fleet(kind, tmp_path) as fleet, fleet.explaining_failures():
        survive(fleet)


@pytest.mark.costly
@pytest.mark.parametrize("kind", ["http", "file"])
def test_a_key_is_rotated_during_a_step(kind, tmp_path, monkeypatch):
    with Fleet(kind, tmp_path) as fleet:
        old = fleet.issue_key()
        task_id = enqueue(fleet, workload.pipeline, 1)
        monkeypatch.setenv("TESSERA_KEY_FILE", str(fleet.key_file))
        producer = fleet.enter_context(tessera.open(fleet.env["TESSERA_STORE"]))
        worker = fleet.start()
        until(lambda: fleet.effects("step"), "the step to start")

        new = fleet.issue_key()
        fleet.store.revoke_key(old)

        assert ended(fleet, task_id).failures == 0
        assert (producer.task(task_id).state, len(fleet.effects("step"))) == ("done", 4)
        fleet.store.revoke_key(new)
        assert worker.wait(120) == 1
