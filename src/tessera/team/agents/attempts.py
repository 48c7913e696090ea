"""Start, resume and clean up attempts at a task. Each has a branch, a worktree and a checkpoint.

The checkpoint (`saved`) is the state from which an interrupted attempt continues.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from tessera.changes.change import Cause, Returned, Work
from tessera.changes.problems import Kind
from tessera.changes.usage import used_by
from tessera.core.errors import NotFound
from tessera.core.locations.repository_store import repository_of
from tessera.core.redaction import redact
from tessera.core.system.file_lock import try_lock
from tessera.landing.dependencies import earlier_work
from tessera.landing.lifecycle import agent_checkpoint, call_branches, issue_messages
from tessera.landing.lifecycle.agent_checkpoint import ALREADY_LANDED, Checkpoint, Reported, Reporting
from tessera.landing.lifecycle.held_change import change_of, held
from tessera.landing.lifecycle.prompt_text import quoted
from tessera.queue.models import Lease, TaskView
from tessera.repository import blockers
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker
from tessera.repository.git import branches
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.markerless_conflicts import UNDECIDED_NOTE
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import TaskBranch, name_of
from tessera.repository.workspace import build_directories, installations
from tessera.repository.workspace.build_directories import KeptBuilds
from tessera.repository.workspace.installations import Reuse
from tessera.repository.workspace.workspaces import SetupFailed, Workspaces
from tessera.team.agents import history, prompts
from tessera.team.agents.committing import ignored_files
from tessera.team.agents.launching.choices import Choice
from tessera.team.agents.mailbox import Mailbox
from tessera.team.started.records import Records
from tessera.worker import Context
from tessera.worker.command_handler import lease_environment

SETUP_RETRY_SECONDS: Final = 10.0
BY_HAND: Final = (Cause.TAKE_OVER, Cause.HAND_BACK)
REPAIRS: Final = (Cause.MERGE_QUEUE, Cause.CONFLICT)
FINISHED_BY_HAND: Final = "A person took over this task and finished it."
VACATE_SECONDS_MAX: Final = 30.0  # for a worker to notice the loss and stop its agent
VACATE_POLL_SECONDS: Final = 0.1


@dataclass(frozen=True)
class Attempts:
    """Manages the branches and worktrees of task attempts. All methods are blocking."""

    repository: Repository
    workspaces: Workspaces
    say: Callable[[str], object]
    continues_work: bool  # the agent can continue from the files of an interrupted attempt
    shared_worktree: Callable[[], Worktree | None]  # the worktree that all tasks use, if there is one

    def is_finished(self, saved: Checkpoint, lease: Lease) -> bool:
        """Return True if the attempt in `saved` already produced its final commit.

        This happens if a worker crashes just before it reports the task's result. In that case, this method
        also removes the task's old worktrees and fetches the commit. It returns False if the commit is
        unavailable.
        """
        if saved.finished is None or saved.failures != lease.failures:
            return False
        self._remove_worktrees(lease.task_id)
        return self.repository.obtain(saved.finished.commit)

    def resume(self, saved: Checkpoint, lease: Lease, news: list[str]) -> Worktree | None:
        """Return the worktree of the attempt recorded in `saved`, or None if it cannot be resumed.

        If the worktree has moved, a sentence that tells the agent so is appended to `news`.
        """
        worktrees = self.repository.worktrees
        if (saved.failures, saved.children) != (lease.failures, len(lease.children)):
            return None
        worktree = worktrees.find(Path(saved.worktree.path).name)
        if worktree is None or worktree.is_empty() or worktrees.task_of(worktree) != lease.task_id:
            return None
        worktree.repair_link()
        if saved.worktree.path != str(worktree.path):
            saved.worktree = msgspec.structs.replace(saved.worktree, path=str(worktree.path))
            news.append(f"Your worktree has moved to {worktree.path}. Work only there from now on.")
        return worktree

    def fast_forward(self, context: Context, saved: Checkpoint, worktree: Worktree) -> list[str]:
        """Move a worktree without any work to the target's tip, and return notes for the agent's prompt.

        The caller prepares it again and saves the checkpoint. After a crash, this is safe to repeat.
        """
        assignment = change_of(context).assignment
        will_write = not (saved.has_result or assignment.is_read_only)
        if not will_write or saved.includes or worktree.has_changes() or branches.local_commits(worktree):
            return []
        tip = earlier_work.starting_point(self.repository.toward(assignment.merge))
        if tip == saved.worktree.base or not worktree.git.is_ancestor(worktree.head(), tip):
            return []
        self.workspaces.release(worktree)
        self.repository.clone.refresh()
        worktree.refresh_agent()
        worktree.git.run("reset", "--quiet", "--hard", tip)
        saved.worktree = msgspec.structs.replace(saved.worktree, base=tip)
        branches.record_side_work_start(worktree, saved.worktree.branch)
        return ["Your worktree now has what landed while you waited. Read a file again before you edit it."]

    def begin(
        self, context: Context, previous: Checkpoint | None, choice: Choice, author: Checkpoint | None
    ) -> tuple[Checkpoint, Worktree, list[str]]:
        """Start an attempt on a new branch. Return its checkpoint, its worktree and notes for the prompt.

        `author` is for tasks that fix reviewed code. It is the checkpoint of the attempt that wrote the code,
        whose conversation the new attempt continues.
        """
        lease = context.lease
        change = change_of(context)
        assignment = change.assignment
        repository = self.repository.toward(assignment.merge)
        author_path = Path(author.worktree.path) if author else None
        reviewed = earlier_work.reviewed_commit(context, repository)
        earlier_work.catch_up_with_base(context, repository)
        base = reviewed or earlier_work.starting_point(repository)
        needed_work, notes = ([], []) if reviewed else earlier_work.needed_by(context, repository, base)
        last_task = _task_of_last_attempt(context, previous)
        try:
            for task_id in {last_task.task_id, lease.task_id}:
                self._remove_worktrees(task_id)
            earlier_branches = self._earlier_branches(context, previous, last_task)
            builds = KeptBuilds(repository.clone.areas[0])
            builders = self._earlier_builders(context, builds)
            worktree, task_branch = self._new_worktree(
                context, base, author_path or builds.path_for(builders)
            )
        except (GitError, OSError) as error:
            message = repository.explain_worktree_error(error)
            raise Blocked(Kind.SETUP, message, SETUP_RETRY_SECONDS) from error
        interrupted = self._interrupted_work(context, previous, last_task, earlier_branches)
        rejected = None if interrupted else _rejected_work(previous, last_task)
        merged = earlier_work.merge(
            context, repository, worktree, base, [*filter(None, [interrupted]), *needed_work], rejected
        )
        if builders:
            builds.restore(worktree, builders)
        saved = Checkpoint(
            program=choice.name,
            session="",
            worktree=task_branch,
            failures=lease.failures,
            parks=lease.parks,
            children=len(lease.children),
            other_bases=merged.other_bases,
            includes=[
                commit for commit in merged.includes if not interrupted or commit != interrupted.commit
            ],
            rejected=rejected.commit if rejected else None,
            warnings=previous.warnings if previous and (rejected or interrupted) else [],
            given_up=previous.given_up if previous else [],
            requested_model=assignment.model,
            requested_effort=assignment.effort,
            continues=author.session if author and worktree.path == author_path else "",
        )
        choice.record_in(saved)
        saved.heard = author.heard if author and saved.continues else []
        situation = merged.situation
        if interrupted:
            if previous and previous.children == saved.children and not situation:
                _carry_over(previous, saved, has_commits=worktree.head() != base)
            situation.append(prompts.unfinished_work(task_branch))
        elif change.returned and change.returned.cause in BY_HAND:
            if not (situation or last_task.failures):  # conflicts and rejected commits need the agent
                saved.model = None
                _skip_agent(context, saved, Reported(FINISHED_BY_HAND, "done"))
        elif not rejected and _has_landed(change.returned, needed_work):
            _skip_agent(context, saved, Reported(ALREADY_LANDED))
        elif not rejected:
            situation += _where_work_is(previous, last_task, earlier_branches)
        situation += self._lessons(last_task, earlier_branches)
        saved.save(context)
        return saved, worktree, [*situation, *notes]

    def _earlier_branches(
        self, context: Context, previous: Checkpoint | None, last_task: TaskView
    ) -> dict[str, str]:
        """Return the branches and commits of the current round's earlier attempts, oldest first."""
        tips = self.repository.branches.of_task(name_of(last_task.task_id))
        if change_of(context).round == 0:
            return tips
        last_branch = previous.worktree.branch if previous else None  # the others may be of earlier rounds
        return {branch: tip for branch, tip in tips.items() if branch == last_branch}

    def _new_worktree(self, context: Context, base: str, path: Path | None) -> tuple[Worktree, TaskBranch]:
        """Create the branch and worktree of an attempt, at `path` if that is given and free."""
        lease = context.lease
        assignment = change_of(context).assignment
        repository = self.repository.toward(assignment.merge)
        if assignment.keeps_branch:
            call_branches.record(repository, lease.task_id)
        repository.clone.refresh()
        worktree, task_branch = repository.worktrees.begin(
            lease.task_id,
            lease.attempts,
            base,
            self.shared_worktree(),
            at=path,
            is_disposable=assignment.snapshot is not None,
        )
        if assignment.snapshot and assignment.after:  # so that `git diff` prints what the sender sees
            worktree.git.run("reset", "--quiet", "--intent-to-add", assignment.after["base"], "--")
            # That misses a file that has replaced a directory.
            worktree.git.run("add", "--intent-to-add", "--ignore-removal", "--force", ".")
        return worktree, task_branch

    def _lessons(self, last_task: TaskView, earlier_branches: Mapping[str, str]) -> list[str]:
        """Return paragraphs on the ignored files that the last attempt has lost, and on why it failed."""
        clone = self.repository.clone
        paragraphs = []
        tip = next(reversed(list(earlier_branches.values())), None)
        if tip and clone.import_commit(tip):
            paragraphs += ignored_files.advice_on(clone.git.text("log", "-1", "--format=%B", tip, "--"))
        if last_task.failures and last_task.last_error:
            paragraphs.append(quoted("The last attempt failed with:", redact(last_task.last_error)))
        return paragraphs

    def _earlier_builders(self, context: Context, builds: KeptBuilds) -> set[str]:
        """Return the ids of the tasks whose build directories a new attempt may take over."""
        is_disposable = change_of(context).assignment.snapshot is not None
        if is_disposable or self.shared_worktree() is not None or not builds.has_any():
            return set()
        return set(history.task_ids(context))

    def prepare(self, context: Context, saved: Checkpoint, worktree: Worktree, is_resumed: bool) -> list[str]:
        """Run the workspace's setup in `worktree`, and return notes for the agent's prompt.

        If setup fails in an unchanged worktree, raise `Blocked`. If the worktree has changes from earlier
        work, those may be the cause, so the failure is returned as a note for the agent to fix.
        """
        has_work = is_resumed or worktree.head() != saved.worktree.base or bool(worktree.staged_files())
        notes = []
        settings = self.workspaces.settings
        has_setup = settings.commands and not worktree.is_disposable
        assignment = change_of(context).assignment
        repository = self.repository.toward(assignment.merge)
        base = saved.worktree.base
        is_pristine = not (has_work or build_directories.has_restored(worktree))
        reuse = Reuse(lambda: is_pristine and base == repository.local_target())
        if has_setup:
            context.progress("preparing the workspace")
        context.shows_life(lambda: True)  # setup has its own time limit
        try:
            self.workspaces.prepare(
                worktree,
                env=lease_environment(context.lease),
                should_stop=lambda: context.lost or context.stopping,
                again=self.shared_worktree() is not None,
                reuse=reuse,
                target=repository.chosen_parent,
            )
        except SetupFailed as failure:
            is_stuck = not (has_work or assignment.after)
            failure.blocked.ask_if_needed("the setup command failed", failure.output, is_stuck=is_stuck)
            introduction = "Your worktree's setup failed, perhaps because of its changes:"
            if not assignment.is_read_only and self._may_lack_setup():
                introduction = "The setup fails without your change too. Fix that only if it is your task:"
            elif is_stuck:
                raise Blocked(Kind.SETUP, str(failure), SETUP_RETRY_SECONDS) from failure
            notes.append(quoted(introduction, failure.cause))
        finally:
            context.shows_life(lambda: False)
        if has_setup:
            context.progress("working")
        if worktree.is_disposable and not is_resumed:
            has_dependencies = installations.key_in(worktree) is not None
            notes += prompts.missing_setup(settings, has_dependencies=has_dependencies)
        if settings.install and repository.landing.parts and not worktree.is_disposable:
            self._prepare_target(context, repository)
        if not is_resumed:
            ignored_files.record(worktree)
            branches.record_side_work_start(worktree, saved.worktree.branch)
        if not saved.has_result:
            blockers.resolve(context, keep=Kind.PROGRAM)
        return notes

    def _prepare_target(self, context: Context, repository: Repository) -> None:
        """Install the dependencies for a check of the target branch while the agent works."""
        checker = Checker(repository, self.workspaces)
        threading.Thread(target=checker.prepare_target, args=[lambda: context.stopping], daemon=True).start()

    def _may_lack_setup(self) -> bool:
        """Return True if the user lets changes start although the setup fails."""
        repository = repository_of(self.repository.root)
        verification = repository and Records(repository).verification()
        return bool(verification and verification.goes_ahead and verification.has_failed_setup)

    def leave(self, worktree: Worktree, saved: Checkpoint, message: str) -> None:
        """Commit a worktree's remaining changes with `message`, then remove the worktree.

        A live session (an interactive agent) reuses one worktree for all its tasks, so that worktree is kept,
        with a detached HEAD. The task's branch is deleted if it has no new commits.
        """
        task_branch = saved.worktree
        try:
            if (
                saved.finished
                and saved.finished.commit != task_branch.base
                and self.shared_worktree() is None
            ):
                self.workspaces.remove(
                    worktree, None, keeps_builds=True
                )  # be quick: the merge waits for this
                return
            if (
                self.repository.checkout.git.resolve(HEADS + task_branch.branch) is None
            ):  # it was not submitted
                message = ignored_files.noted_in(message, worktree)
            if self.shared_worktree() is None:
                self.workspaces.remove(worktree, message, keeps_builds=True)
            else:
                self.repository.worktrees.detach(worktree, message)
            self.repository.branches.delete(task_branch.branch, if_part_of=task_branch.base)
        except (GitError, GitKilled, OSError) as error:  # this must not replace the task's outcome
            self.say(f"warning: kept the worktree {worktree.path}: {error}")

    def _interrupted_work(
        self, context: Context, previous: Checkpoint | None, last_task: TaskView, earlier: Mapping[str, str]
    ) -> Work | None:
        """Return the branch and commit that the last attempt left, if the new attempt should resume them.

        An attempt that was interrupted, for example by a worker shutdown, can be resumed. An attempt that
        failed cannot, so the result is None. `earlier` maps the branches of the task's earlier attempts to
        their commits.
        """
        is_complete = previous is not None and isinstance(previous.phase, Reported)
        is_read_only = change_of(context).assignment.is_read_only
        if not (self.continues_work or is_complete) or not earlier or is_read_only:
            return None
        if previous is not None:
            branch = previous.worktree.branch
            if previous.failures != last_task.failures or branch not in earlier:
                return None
            work = _work_of(previous, earlier[branch])
        elif context.handover.checkpoint is not None and not last_task.failures:
            work = Work(*list(earlier.items())[-1])  # the agent replaced the checkpoint with its own
        else:
            return None
        clone = self.repository.clone
        if not clone.import_commit(work.commit):
            return None
        # Merging such a commit would hide its conflicts, so the new attempt repeats the original merge.
        is_undecided = clone.git.text("log", "-1", "--format=%B", work.commit, "--").endswith(UNDECIDED_NOTE)
        return None if is_undecided else work

    def _remove_worktrees(self, task_id: str) -> None:
        """Remove the worktrees of a task's earlier attempts, after committing their unfinished work."""
        for worktree in self.repository.worktrees.of_task(task_id):
            message = ignored_files.noted_in(f"Unfinished work on {task_id}", worktree)
            # A worker that has yet to learn that it lost its lease would remove a new worktree at this path.
            with occupying(worktree.path) as is_vacant:
                self.workspaces.remove(worktree, message, keeps_builds=is_vacant)


@contextmanager
def occupying(worktree: Path) -> Iterator[bool]:
    """Context manager that marks a worktree as in use. It yields False if another attempt has done so.

    After a pause, a worker can claim a task whose previous worker has yet to learn that it lost the lease.
    That worker's agent may still edit files, and its cleanup would end the new agent.
    """
    with ExitStack() as cleanup:
        is_vacant = True
        with suppress(OSError):  # the worktree is gone, or its file system cannot lock a directory
            descriptor = os.open(worktree, os.O_RDONLY | os.O_DIRECTORY)
            cleanup.callback(os.close, descriptor)
            is_vacant = try_lock(descriptor)
        yield is_vacant


async def wait_until_vacant(worktree: Path) -> bool:
    """Wait until no attempt uses a worktree. Return False if one stays, as when its worker is stopped."""
    for _ in range(round(VACATE_SECONDS_MAX / VACATE_POLL_SECONDS)):
        with occupying(worktree) as is_vacant:
            if is_vacant:
                return True
        await asyncio.sleep(VACATE_POLL_SECONDS)
    return False


async def wait_for_last_round(context: Context) -> bool:
    """Wait until the previous round's agent has left its worktree. A person may have just redirected it."""
    found = held(context)
    rounds = (each for each in found.rounds if each.number == found.change.round - 1)
    last = agent_checkpoint.read(next((each.agent for each in rounds), None))
    return last is None or await wait_until_vacant(Path(last.worktree.path))


def author_of(context: Context, repository: Repository) -> agent_checkpoint.Checkpoint | None:
    """Return the saved state of the attempt that wrote the code which this task must revise.

    The agent can then read the review comments in its original conversation. Return None, to start a new
    conversation, if:

    - the work is new, or the merge queue has sent it back for a repair,
    - the task has already failed once, or has been moved to another agent, or
    - the conversation is not on this machine, or another follow-up has continued it.

    Agent programs look up conversations by working directory. To resume the conversation, the agent needs a
    worktree at the same path as the one in which it wrote the code.
    """
    lease = context.lease
    change = change_of(context)
    returned = change.returned
    needs_new_start = returned and (returned.is_moved or returned.cause in REPAIRS)
    rounds = [] if needs_new_start or lease.failures else history.earlier_rounds(context)
    if not rounds:
        return None
    last = rounds[-1]
    if change.assignment.keeps_branch and not call_branches.may_continue(
        repository, last.task_id, lease.task_id
    ):
        return None
    author = agent_checkpoint.read(last.agent)
    if author is None or not author.session:
        return None
    is_here = Path(author.worktree.path).parent in [area / "worktrees" for area in repository.clone.areas]
    return author if is_here else None


def session_usd(context: Context, session: str) -> float:
    """Return an agent session's total cost in USD, across all rounds and the changes that it continues."""
    return used_by(context.store, *history.task_ids(context), session=session).usd if session else 0


def _carry_over(previous: Checkpoint, saved: Checkpoint, *, has_commits: bool) -> None:
    """Keep the agent's report or result for a new attempt that has exactly the interrupted one's files."""
    saved.justification = previous.justification
    saved.intended_failure = previous.intended_failure
    if isinstance(previous.phase, Reporting):
        saved.phase = previous.phase
    elif isinstance(previous.phase, Reported) and has_commits:
        saved.phase = previous.phase
        saved.program = previous.program
        saved.model = previous.model
        saved.heard = previous.heard
        saved.exit_decides = previous.exit_decides


def _has_landed(returned: Returned | None, needed_work: list[Work]) -> bool:
    """Return True if the work that was sent back for a repair is already in the target branch."""
    return returned is not None and returned.cause != Cause.REDO and returned not in needed_work


def _where_work_is(
    previous: Checkpoint | None, last_task: TaskView, branches: Mapping[str, str]
) -> list[str]:
    """Return a sentence on the branch of an earlier attempt from which the new one does not start."""
    if branches and last_task.failures:
        return [f"An earlier attempt failed. Its work is on the branch {list(branches)[-1]}."]
    if previous and previous.worktree.branch in branches:
        return [f"An earlier attempt was interrupted. Its work is on the branch {previous.worktree.branch}."]
    return []


def _skip_agent(context: Context, saved: Checkpoint, result: Reported) -> None:
    """Give an attempt its result. The agent then runs only for a message that is new in this round."""
    saved.phase = result
    authors = (agent_checkpoint.read(each.agent) for each in history.earlier_rounds(context))
    heard = {note_id for author in authors if author for note_id in author.heard}
    since = change_of(context).since
    for note in Mailbox(context, saved).unread():
        is_outdated = note.created_at < since and not issue_messages.is_from_issue(note)
        if is_outdated or note.note_id in heard:
            saved.heard = [*saved.heard, note.note_id]


def _task_of_last_attempt(context: Context, previous: Checkpoint | None) -> TaskView:
    """Return the task that wrote the checkpoint `previous`.

    This is usually the current task. After a requeue it can be the original task, whose checkpoint the new
    task inherited.
    """
    task = writer = held(context).task
    try:
        while previous is not None and f"/{name_of(writer.task_id)}/" not in previous.worktree.branch:
            if writer.requeued_from is None:
                return task
            writer = context.store.task(writer.requeued_from)
        return writer
    except NotFound:  # deleted after its retention period
        return task


def _rejected_work(previous: Checkpoint | None, last_task: TaskView) -> Work | None:
    """Return the commit that a git hook or the file size limit rejected, for the agent to fix.

    Return None if no commit was rejected, or if the agent has already used its one attempt at a fix.
    """
    if previous is None or previous.rejected is None:
        return None
    is_current = isinstance(previous.phase, Reported) or previous.failures == last_task.failures
    return _work_of(previous, previous.rejected) if is_current else None


def _work_of(saved: Checkpoint, commit: str) -> Work:
    task_branch = saved.worktree
    return Work(task_branch.branch, commit, task_branch.base, tuple(saved.other_bases), tuple(saved.includes))
