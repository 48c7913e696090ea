"""Read a commit's CI results on GitHub.

No single list is complete. Check runs omit workflows that are queued or invalid, and jobs that wait for other
jobs. Workflow runs omit other CI services. Fine-grained tokens cannot read check runs at all.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.repository.forges import documents, rest
from tessera.repository.forges.client import Client, Missing, Query, Rejected
from tessera.repository.forges.model import Check, CheckState

_CONCLUSIONS: Final[dict[str | None, CheckState]] = {
    "success": "passed",
    "neutral": "passed",
    "skipped": "skipped",
    "cancelled": "cancelled",
    "action_required": "held",
    "stale": "pending",
}
# A workflow's state adds nothing if one of its jobs has a state from the same group.
_GROUPS: Final = ({"pending", "held"}, {"passed", "skipped"}, {"failed", "cancelled", "not started"})
_NO_STEPS: Final = "GitHub ran no step of this job. Check the spending limit and the job's page."
_NO_JOBS: Final = "The workflow failed outside its jobs. Its file may be invalid: "


class _Run(documents.Item, kw_only=True):
    """What workflow runs, jobs and check runs have in common."""

    name: str | None = None
    status: str | None = None
    conclusion: str | None = None
    html_url: str | None = None

    @property
    def state(self) -> CheckState:
        if self.status == "completed":
            return _CONCLUSIONS.get(self.conclusion, "failed")
        return "held" if self.status in ("waiting", "action_required") else "pending"

    def converted(self) -> Check:
        return Check(self.name or "", self.state, self.conclusion or "", self.html_url or "")


class _WorkflowRun(_Run, kw_only=True):
    workflow_id: int
    event: str
    path: str = ""
    check_suite_id: int | None = None

    def converted(self) -> Check:
        summary = _NO_JOBS + self.path if self.state == "failed" else self.conclusion or ""
        return Check(self.name or self.path, self.state, summary, self.html_url or "")


class _Job(_Run, kw_only=True):
    """A job of GitHub Actions. Its check run has the same id."""

    steps: list[object] | None = None

    def converted(self) -> Check:
        return replace(super().converted(), job_id=self.id)


class _App(Struct):
    slug: str = ""


class _Output(Struct):
    title: str | None = None
    summary: str | None = None


class _CheckRun(_Run, kw_only=True):
    output: _Output | None = None
    app: _App | None = None
    check_suite: documents.Item | None = None

    @property
    def suite_id(self) -> int:
        return self.check_suite.id if self.check_suite else 0

    def converted(self) -> Check:
        output = self.output or _Output()
        return replace(
            super().converted(),
            summary="\n".join(filter(None, (output.title, output.summary))) or self.conclusion or "",
            job_id=self.id if self.app and self.app.slug == "github-actions" else None,
        )


class _Annotation(Struct):
    annotation_level: str | None = None
    message: str | None = None


class Checks:
    """Reads the CI results of one repository."""

    def __init__(self, client: Client, path: str) -> None:
        self._client = client
        self._path = path
        self._may_read_check_runs = True

    def of_commit(self, commit: str) -> list[Check]:
        """Return a commit's jobs and statuses, and the workflows whose jobs do not show their state."""
        # Workflows are read first, so that a finished one is never combined with an earlier list of jobs.
        workflows = self._workflow_runs({"head_sha": commit})
        check_runs = self._check_runs(commit)
        checks = [check for run in _current(workflows) for check in self._of_workflow(run, check_runs)]
        checks += _outside_workflows(check_runs, workflows, checks)
        path = f"{self._path}/commits/{commit}/status"
        return checks + rest.latest_statuses(self._client.items(path, documents.Status, key="statuses"))

    def _workflow_runs(self, query: Query) -> list[_WorkflowRun]:
        """Return workflow runs, oldest first."""
        runs = self._client.items(f"{self._path}/actions/runs", _WorkflowRun, query, key="workflow_runs")
        try:
            return sorted(runs, key=lambda run: run.id)
        except Missing:  # a GitHub Enterprise Server without Actions
            return []

    def _check_runs(self, commit: str) -> list[_CheckRun]:
        """Return the latest check run of each name in each suite, or none if the token may not read them."""
        if self._may_read_check_runs:
            path = f"{self._path}/commits/{commit}/check-runs"
            try:
                runs = sorted(self._client.items(path, _CheckRun, key="check_runs"), key=lambda run: run.id)
                return list({(run.suite_id, run.name): run for run in runs}.values())
            except Rejected as error:
                if error.status != 403:
                    raise
                self._may_read_check_runs = False
        return []

    def _of_workflow(self, run: _WorkflowRun, check_runs: list[_CheckRun]) -> list[Check]:
        checks = [each.converted() for each in check_runs if each.suite_id == run.check_suite_id]
        if not self._may_read_check_runs or any(check.state == "failed" for check in checks):
            jobs = list(self._client.items(f"{self._path}/actions/runs/{run.id}/jobs", _Job, key="jobs"))
            unstarted = {job.id for job in jobs if job.state == "failed" and not job.steps}
            checks = [
                self._not_started(check) if check.job_id in unstarted else check
                for check in checks or map(_Job.converted, jobs)
            ]
        group = next(group for group in _GROUPS if run.state in group)
        return checks if any(check.state in group for check in checks) else [*checks, run.converted()]

    def _not_started(self, check: Check) -> Check:
        path = f"{self._path}/check-runs/{check.job_id}/annotations"
        notes = self._client.get(path, list[_Annotation]) if self._may_read_check_runs else []
        reason = "\n".join(note.message or "" for note in notes if note.annotation_level == "failure")
        return replace(check, state="not started", summary=reason or _NO_STEPS)


def _current(runs: list[_WorkflowRun]) -> list[_WorkflowRun]:
    """Return the runs that no later run has superseded. `runs` must be sorted oldest first.

    A run supersedes those of its workflow that have the same event or were cancelled. A skipped run, as
    after a label was added, supersedes none that did any work.
    """
    ranked = sorted(runs, key=lambda run: run.state != "skipped")
    last = {run.workflow_id: run for run in ranked}
    latest = {(run.workflow_id, run.event): run for run in ranked}
    return [run for run in latest.values() if run.state != "cancelled" or run is last[run.workflow_id]]


def _outside_workflows(
    runs: list[_CheckRun], workflows: list[_WorkflowRun], jobs: list[Check]
) -> list[Check]:
    """Return the check runs that `jobs`, the results of the current workflow runs, do not cover.

    These are the check runs of other services, and failed reports that a job has published. GitHub may file
    such a report under a superseded run.
    """
    suites = {each.check_suite_id for each in workflows}
    names = {job.name for job in jobs}
    is_finished = all(job.state != "pending" for job in jobs)
    return [
        run.converted()
        for run in runs
        if run.suite_id not in suites or (is_finished and run.state == "failed" and run.name not in names)
    ]
