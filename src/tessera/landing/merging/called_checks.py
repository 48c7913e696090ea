"""Run the check on a call's commit for `Work.check`, without landing anything."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tessera.changes.problems import Kind
from tessera.landing.dependencies.earlier_work import missing, starting_point
from tessera.landing.lifecycle.work import work_in
from tessera.repository import blockers, config
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker, label_for
from tessera.repository.git.command import GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox import blocked_hosts
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.repository.transcript import recording
from tessera.worker import Context, Failed, Release


def run_called_check(
    repository: Repository, checker: Checker, context: Context, say: Callable[[str], object]
) -> Any:
    """Return the output of a check's task, or a `Release` or `Park` if it has to run later."""
    if not repository.landing.check:
        raise Failed(f"there is nothing to run: set `check` under [landing] in {config.FILE}", retry=False)
    work = work_in(context.lease.brief["work"])
    title = context.handover.title.removeprefix("Check: ")
    context.shows_life(lambda: True)  # the check has its own time limit
    blocked_hosts.apply_answers(context, repository.clone.state)
    try:
        if work and not repository.obtain(work.commit):
            raise Blocked(Kind.REMOTE, missing(repository, work))
        commit = work.commit if work else starting_point(repository)
        result = checker.run(
            commit,
            lambda: context.lost or context.stopping,
            label=label_for([title]),
            reuses=lambda earlier: earlier.failure is None,
        )
    except HostsNeeded as needed:
        return blocked_hosts.ask(context, needed, repository.clone.state, say)
    except Blocked as blocked:
        return blockers.report(context, blocked, f"cannot check yet: {title}", say)
    except GitKilled:
        return Release(1)
    blockers.resolve(context)
    failure = result.failure
    return {
        "passed": not failure,
        "output": recording.current().redact(failure.describe("this work")) if failure else "",
    }
