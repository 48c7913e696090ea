"""Run the check on a project's `main`, without a change."""

from tessera.core.runtime import real_runtime
from tessera.repository.checks import results
from tessera.repository.checks.checker import Checker
from tessera.repository.config import Landing
from tessera.repository.git.repository import Repository
from tessera.repository.runners.outcomes import Status
from tessera.repository.workspace.workspaces import Workspaces


def target_of(project):
    """Return the commit of `main`, after copying it to the private clone."""
    return Repository(project.path, real_runtime()).local_target()


def checker_of(project, check, workspace):
    repository = Repository(project.path, real_runtime(), Landing(check))
    return Checker(repository, Workspaces(repository, workspace, print))


def check_target(project, check, workspace):
    """Check `main` as the set-up does, and agree to its failures."""
    checker = checker_of(project, check, workspace)
    result = checker.run(target_of(project))
    checker.note_target(result)
    results.accept_failures(project.state, result.named(Status.FAILED))
    return result
