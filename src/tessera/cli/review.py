"""`tessera review`: read agents' diffs, then approve, reject or request changes.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result as text or
JSON.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.changes.reviews.verdicts import Decision
    from tessera.cli.pending_reviews import Decided, Pending
    from tessera.library import Tessera

_LINE_COMMENT: Final = re.compile(r"(.+?):(-?[1-9][0-9]{0,8}):\s*(\S.*)", re.DOTALL)


def _line_comments(
    _ctx: click.Context, _param: click.Parameter, values: Sequence[str]
) -> list[re.Match[str]]:
    matches = [_LINE_COMMENT.fullmatch(value) for value in values]
    if not all(matches):
        raise click.BadParameter("expected FILE:LINE:TEXT. For a comment on the whole change, use --message")
    return list(filter(None, matches))


verdict_options = options.combined(
    click.option(
        "--comment",
        "comments",
        metavar="FILE:LINE:TEXT",
        multiple=True,
        callback=_line_comments,
        help="A comment on a line of the new file, or with -LINE on a removed line. Repeatable.",
    ),
    click.option(
        "-m", "--message", type=options.TEXT, help="A comment on the whole change; may be @FILE or -."
    ),
    click.option(
        "--commit",
        metavar="ID",
        help="The commit that you have read. Required after a task was sent back.",
    ),
)


@click.group()
def review() -> None:
    """Approve, reject or request changes to agents' branches.

    With `person = true` under [review] in swarm.toml, a branch waits for your verdict before it is merged. A
    verdict applies to one commit, and cannot come from an agent or from the API key that submitted the
    branch. The store has only a part of a large diff, so read and approve such a change in the checkout
    where its agents run.

    \b
    Example:
      tessera review list
      tessera review show fix-parser
      tessera review approve fix-parser
    """


@review.command("list")
@options.queue_filter
@options.prints
@options.takes_store
def list_reviews(store: Tessera, emit: Any, queue: str | None) -> None:
    """List the branches that are waiting for review.

    \b
    Example:
      tessera review list --json | jq -r '.reviews[].task_id'
    """
    from tessera.cli import pending_reviews

    emit(pending_reviews.waiting(store, queue))


@review.command()
@options.task
@click.option("--whole", is_flag=True, help="Show the whole diff, even after an earlier review.")
@click.option("--file", "path", metavar="PATH", help="Show only the changes to this file.")
@options.prints
@options.takes_store
def show(store: Tessera, emit: Any, task_id: str, whole: bool, path: str | None) -> None:
    """Show the diff that is waiting for review.

    If a person has reviewed an earlier version, show only what has changed since.

    \b
    Example:
      FORCE_COLOR=1 tessera review show fix-parser | less -R
    """
    from tessera.cli import pending_reviews, review_output

    pending = pending_reviews.of_task(store, task_id)
    if options.wants_json():
        emit(pending, wire=pending_reviews.json_document(pending, path))
    else:
        shown = pending.whole if whole else pending.revision or pending.whole
        review_output.print_in_full(pending.review, pending.whole, shown, path)


@review.command()
@options.task
@verdict_options
@options.prints
@options.takes_store
def approve(store: Tessera, emit: Any, **params: Any) -> None:
    """Approve a task's commit, so that it can be merged.

    \b
    Example:
      tessera review approve fix-parser --commit 5d1c0e7b9a3f
    """
    _decide(store, emit, "approve", **params)


@review.command("request-changes")
@options.task
@verdict_options
@options.prints
@options.takes_store
def request_changes(store: Tessera, emit: Any, **params: Any) -> None:
    """Send a task back to its agent with your comments.

    \b
    Example:
      tessera review request-changes fix-parser --comment 'parser.py:12:Handle an empty file.'
    """
    _decide(store, emit, "request-changes", **params)


@review.command()
@options.task
@verdict_options
@options.prints
@options.takes_store
def reject(store: Tessera, emit: Any, **params: Any) -> None:
    """End a task without merging its branch. The branch is kept.

    \b
    Example:
      tessera review reject fix-parser --message "We no longer need this."
    """
    _decide(store, emit, "reject", **params)


def _decide(store: Tessera, emit: Any, decision: Decision, *, task_id: str, **verdict: Any) -> None:
    from tessera.cli import pending_reviews

    emit(decide(store, pending_reviews.of_task(store, task_id), decision, **verdict))


def decide(
    store: Tessera,
    pending: Pending,
    decision: Decision,
    *,
    commit: str | None,
    message: str | None,
    comments: Sequence[re.Match[str]],
    worker: str | None = None,
) -> Decided:
    """Record a verdict on a review, given the values of `verdict_options`."""
    from tessera.changes.reviews.verdicts import Comment, Verdict

    pending.require_commit(commit)
    lines = tuple(Comment(match[1], int(match[2]), match[3]) for match in comments)
    return pending.decide(store, Verdict(decision, message or "", lines), worker)


@click.command()
@options.task
@click.option("--refuse", is_flag=True, help="End the task as failed instead.")
@options.prints
@options.takes_store
def accept(store: Tessera, emit: Any, task_id: str, refuse: bool) -> None:
    """Accept a coding task that changed nothing.

    Its box in the plan is then ticked, and the tasks that depend on it start. `tessera status` lists such
    tasks with their agents' final messages. To send one back, use `tessera retry TASK -m COMMENT`.
    If the task waits because it changed only comments or withdrew its code, what remains of it lands.

    \b
    Example:
      tessera accept fix-parser
    """
    from tessera.changes.acceptance import ACCEPT, REFUSE
    from tessera.cli import pending_reviews
    from tessera.cli.common.user_decisions import require_right_to_answer

    question_id = pending_reviews.acceptance_of(store, task_id).question_id
    require_right_to_answer(store, question_id)
    emit(store.answer(question_id, REFUSE if refuse else ACCEPT))
