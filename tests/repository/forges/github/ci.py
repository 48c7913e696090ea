"""The fake's workflow runs, jobs, check runs and commit statuses."""

from __future__ import annotations

from typing import Any

from tests.repository.forges.github.state import Refusal, State
from tests.repository.forges.team import Json

SPENDING_LIMIT = (
    "The job was not started because recent account payments have failed or your spending limit needs to be"
    " increased."
)


class Ci(State):
    """GitHub Actions and external CI. A workflow run has the id of its check suite."""

    def queue_workflow(self, commit: str, name: str, event: str = "push", branch: str = "") -> Json:
        """Add a workflow run that lists no jobs yet, and return it. It lasts until `finish_workflow`."""
        number = next(self._ids)
        workflow = next((run["workflow_id"] for run in self.workflow_runs if run["name"] == name), number)
        run = dict(id=number, check_suite_id=number, workflow_id=workflow, name=name, event=event)
        run |= dict(head_sha=commit, head_branch=branch, status="queued", conclusion=None, **self._times())
        url = f"{self.origin}/{self.full_name}/actions/runs/{number}"
        self.workflow_runs.append(run | dict(html_url=url, path=f".github/workflows/{name}.yml"))
        return self.workflow_runs[-1]

    def finish_workflow(self, run: Json, conclusion: str) -> None:
        """Complete a workflow run, whatever its jobs are."""
        run.update(status="completed", conclusion=conclusion)

    def queue_job(self, run: Json, name: str = "test") -> Json:
        """Add a job to a workflow run, and return its check run. It replaces an earlier job of that name."""
        number = next(self._ids)
        job = dict(id=number, name=name, head_sha=run["head_sha"], status="queued", conclusion=None)
        origin = dict(app={"slug": "github-actions"}, check_suite={"id": run["id"]})
        self.check_runs.append(job | origin | dict(html_url=f"{run['html_url']}/job/{number}"))
        run.update(status="in_progress", conclusion=None)
        return self.check_runs[-1]

    def finish_job(self, job: Json, conclusion: str, log: str = "", *, is_last: bool = True) -> None:
        """Give a job a conclusion, "waiting" or "spending_limit".

        Its workflow run ends with its listed jobs, unless more are to follow. The log has a byte order mark,
        timestamps and the runner's cleanup.
        """
        if conclusion == "waiting":
            job.update(status="waiting")
        elif conclusion == "spending_limit":
            self.unstarted.add(job["id"])
            job.update(status="completed", conclusion="failure")
        else:
            error = ["##[error]Process completed with exit code 1."] if conclusion == "failure" else []
            lines = ["##[group]Run make test", "##[endgroup]", *log.splitlines(), *error, "Post job cleanup."]
            stamp = self._now().replace("Z", ".0000000Z")
            self.logs[job["id"]] = "\ufeff" + "".join(f"{stamp} {line}\n" for line in lines)
            job.update(status="completed", conclusion=conclusion, completed_at=self._now())
        run = self.workflow_of(job)
        results = {each["conclusion"] or each["status"] for each in self._jobs(run)}
        if "waiting" in results:
            run["status"] = "waiting"
        elif is_last and "queued" not in results:
            worst = [each for each in ("failure", "cancelled", "success") if each in results]
            self.finish_workflow(run, [*worst, conclusion][0])

    def workflow_of(self, job: Json) -> Json:
        """Return a job's workflow run."""
        return next(run for run in self.workflow_runs if run["id"] == job["check_suite"]["id"])

    def _check_runs(self, commit: str) -> list[Json]:
        """Return the latest check run of each name in each suite."""
        runs = (run for run in self.check_runs if run["head_sha"] == commit)
        return list({(run["check_suite"]["id"], run["name"]): run for run in runs}.values())

    def _jobs(self, run: Json) -> list[Json]:
        return [job for job in self._check_runs(run["head_sha"]) if job["check_suite"]["id"] == run["id"]]

    def actions_list_workflow_runs_for_repo(
        self, head_sha: str = "", event: str = "", created: str = "0..9"
    ) -> Json:
        first, last = created.split("..")
        runs = [
            run
            for run in self.workflow_runs[::-1]
            if head_sha in ("", run["head_sha"]) and event in ("", run["event"])
            if first <= run["created_at"] <= last
        ]
        return dict(total_count=len(runs), workflow_runs=runs)

    def actions_list_jobs_for_workflow_run(self, run_id: int) -> Json:
        (run,) = (run for run in self.workflow_runs if run["id"] == run_id)
        jobs = [
            {key: job[key] for key in ("id", "name", "status", "conclusion", "html_url")}
            | {"steps": [{"name": "Run make test"}] if job["id"] in self.logs else []}
            for job in self._jobs(run)
        ]
        return dict(total_count=len(jobs), jobs=jobs)

    def checks_list_for_ref(self, ref: str, filter: str = "latest") -> Json:
        assert filter == "latest"
        runs = self._check_runs(self.branches.get(ref, ref))[::-1]
        return dict(total_count=len(runs), check_runs=runs)

    def checks_list_annotations(self, check_run_id: int) -> list[Json]:
        notice = dict(annotation_level="notice", message="The runner's image will change.")
        failure = dict(annotation_level="failure", message=SPENDING_LIMIT)
        return [notice, failure] if check_run_id in self.unstarted else [notice]

    def job_log(self, job_id: int) -> tuple[int, int]:
        if job_id not in self.logs:
            raise Refusal(404, "Not Found")
        return 302, job_id

    def repos_create_commit_status(
        self, sha: str, context: str = "default", **fields: Any
    ) -> tuple[int, Json]:
        self._needs_write()
        status = dict(id=next(self._ids), context=context, **fields, **self._times())
        self.statuses.setdefault(sha, {})[context] = status
        return 201, status

    def repos_get_status(self, ref: str) -> Json:
        """Combine the statuses of a commit. Without any, the state is `pending`."""
        commit = self.branches.get(ref, ref)
        statuses = list(self.statuses.get(commit, {}).values())
        states = {status["state"] for status in statuses}
        state = (
            "failure" if states & {"failure", "error"} else "success" if states == {"success"} else "pending"
        )
        return dict(state=state, statuses=statuses, sha=commit, total_count=len(statuses))
