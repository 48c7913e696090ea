"""The team takes its time from the runtime that it is given."""

from __future__ import annotations

import dataclasses
import sys
from unittest import mock

import pytest

from tessera.core import runtime
from tessera.core.limits import SECOND_US
from tessera.landing.merging import turns
from tessera.repository import config
from tessera.repository.checks.checker import Checker
from tessera.repository.forges import tokens
from tessera.repository.git import command
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import Workspaces


@pytest.mark.costly
def test_a_task_lands_without_a_second_runtime(project, workers, monkeypatch):
    creators = set()
    create = runtime.Runtime

    def record(**fields):
        creators.add(sys._getframe(2).f_globals["__name__"])
        return create(**fields)

    workers.workspace = {"setup": "sleep 600 &"}
    workers.task("a", "touch a")
    monkeypatch.setattr(runtime, "Runtime", record)
    workers.drain(check="exit 0")
    assert project.files() == ["README", "a"]
    assert creators == {"tests.support.team.shell_workers"}


def test_a_check_times_out_on_the_given_clock(project):
    hours = iter(range(0, sys.maxsize, 3_600 * SECOND_US))
    clock = dataclasses.replace(runtime.real_runtime(), elapsed_us=lambda: next(hours))
    repository = Repository(project.path, clock, config.Landing(check="sleep 600", timeout_seconds=7_200))
    checker = Checker(repository, Workspaces(repository, config.Workspace(), print))
    assert "within 7200 seconds" in checker.run(repository.local_target()).failure.headline


def test_git_waits_for_a_lock_on_the_given_clock(project, world):
    lock = project.write(".git/refs/heads/new.lock", "")
    sleep = mock.Mock(side_effect=lambda _: lock.unlink())
    Repository(project.path, dataclasses.replace(world.runtime(), sleep=sleep)).checkout.git.run(
        "branch", "new"
    )
    sleep.assert_called_once_with(command.LOCK_RETRY_SECONDS)


def test_a_token_is_renewed_on_the_given_clock(world):
    settings = config.Forge("gitea", "http://127.0.0.1/team/project", token_command="echo token-$$")
    token = tokens.find(settings, {}, world.runtime())
    first = token.value
    world.pass_seconds(tokens.RENEWAL_US / SECOND_US - 1)
    assert token.value == first
    world.pass_seconds(1)
    assert token.value != first


@pytest.mark.costly
@pytest.mark.parametrize(
    ("tasks", "per_second", "seconds"),
    [(1, 0, 0), (2, 0, turns.QUIET_SECONDS), (9, 1, 8), (40, 31, 1), (40, 1, turns.GATHER_SECONDS_MAX)],
    ids=["alone", "quiet", "all arrived", "full", "trickle"],
)
def test_a_batch_waits_for_more_branches(store, world, tasks, per_second, seconds):
    for queue in ("fixes", "fixes.landing"):
        store.define_queue(queue)
    for _ in range(tasks):
        store.enqueue(queue="fixes", kind="code", brief={})
    spec = WorkerSpec("lander", "/", ("fixes",), landing=config.Landing(check="exit 0"))
    gathering = turns.Turns(spec, store, world.runtime(), batch_size=32)
    gathering.wait_for_more(lambda: 1 + per_second * world.elapsed_us // SECOND_US)
    assert world.elapsed_us / SECOND_US == pytest.approx(seconds, abs=1.5 * turns.GATHER_POLL_SECONDS)


def test_a_batch_does_not_wait_for_a_task_that_is_postponed(store, world):
    for queue in ("fixes", "fixes.landing"):
        store.define_queue(queue)
    store.enqueue(queue="fixes.landing", kind="land", brief={}, recipient="lander")
    store.enqueue(queue="fixes", kind="code", brief={}, recipient="agent", delay_seconds=60)
    spec = WorkerSpec(
        "lander", "/", ("fixes",), addresses=("lander",), landing=config.Landing(check="exit 0")
    )
    turns.Turns(spec, store, world.runtime(), batch_size=32).wait_for_more(lambda: 1)
    assert world.elapsed_us == 0
