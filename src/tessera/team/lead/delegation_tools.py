"""The tools with which an agent in the user's terminal gives tasks to others: arguments and descriptions.

`sender` and `reporter` implement them. They have the same names as the tools in `blocking_tools`, which are
for agents that cannot be woken.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta, structs

from tessera.core.errors import InvalidRequest
from tessera.core.models import After, KnownId, Model, Reason
from tessera.mcp.short_tools import own_tool
from tessera.team.lead.blocking_tools import TASK_CHARS_MAX, WAIT_SECONDS_MAX


class Delegate(Model, frozen=True):
    """A task for another agent."""

    text: Annotated[str, Meta(max_length=TASK_CHARS_MAX)]
    to: str | None = None
    after: list[KnownId] | None = None
    part_of: str | None = None
    worktree: Literal["read", "change"] | None = None
    needs: list[KnownId] | None = None
    review: str | None = None
    ask_user: bool = False
    model: str | None = None
    attempts: list[str] | None = None
    branch: Annotated[str, Meta(max_length=200)] | None = None
    uncommitted: bool | None = None
    proof: str | None = None
    files: list[str] | None = None
    effort: str | None = None

    def earlier(self) -> list[str]:
        """Return the ids of the tasks that come first. Raise `InvalidRequest` if only some must succeed."""
        if self.needs and not {*(self.after or ())} <= {*self.needs}:
            raise InvalidRequest("after: it cannot be combined with needs", next="List all ids in needs.")
        return sorted({*(self.needs or self.after or ())})


class Status(Model, frozen=True):
    """A request for the delegated tasks that are unfinished or unread, or for one task."""

    task_id: str | None = None
    first: After = 0
    wait_seconds: Annotated[float, Meta(ge=0)] = 0

    @property
    def seconds(self) -> float:
        """How long the call may wait."""
        return min(self.wait_seconds, WAIT_SECONDS_MAX)


class Tell(Model, frozen=True):
    """A correction for the agent that has a delegated task."""

    task_id: KnownId
    text: str
    to: str | None = None
    branch: str | None = None
    files: list[str] | None = None


class Cancel(Model, frozen=True):
    """A request to cancel a delegated task."""

    task_id: KnownId
    reason: Reason = "no longer needed"


Request = Delegate | Status | Tell | Cancel
# Each function takes the agent's `Sender`, the request and the tasks that the agent holds, and returns text.
_TOOLS: Final = (
    own_tool(
        "delegate",
        Delegate,
        lambda sender, request, held: sender.delegate(request, held),
        "Give a task to another agent (the others, Codex, Claude, opencode). Set worktree to start a new "
        "agent. Without it, the task waits for one that is already running. Delegate every step now, then "
        "end your turn: you are woken with the results.",
        text="a title line, the user's request quoted, then all details; the agent cannot see this chat",
        to="a program such as codex, or a name from peers; default: your own program with worktree, "
        "else anyone, even a later reviewer",
        needs="ids of tasks that must succeed first; the agent gets their results",
        after="like needs, but it runs even if they fail",
        part_of="only if you hold several tasks: the one that this is for",
        worktree="change: for any edit. The agent starts from your branch's last commit, and Tessera tests, "
        "reviews and commits its work to your branch, resolving conflicts between parallel changes. read: "
        "for an opinion or research on your files, including uncommitted changes. Its edits are discarded",
        review="with change, only if the user chose: a reviewer such as codex, or none",
        model="with worktree, only if the user chose: such as haiku",
        effort="of reasoning, like model: such as low",
        files="with worktree: paths of ignored, new or outside files that it needs, such as a screenshot or "
        "log. Never committed",
        ask_user="with change: the user sees the diff, and must approve it first",
        attempts="with change, instead of to: agents that each try it, such as [codex, claude:haiku]. "
        "The user picks one",
        branch="with change, as for a pull request: commit to this new branch, without checking it out",
        uncommitted="with change: continue the user's uncommitted edits, and put the checked result in their "
        "files, uncommitted",
        proof="with change; set it for every bug fix and migration: a shell command that must fail before "
        "and pass after, such as the bug's reproduction or `! git grep old_api`. It runs in the repository's "
        "root, with the new tests and any script that it names. Put a test and its fix in one change: "
        "Tessera itself shows that the test fails first",
    ),
    own_tool(
        "status",
        Status,
        lambda sender, request, held: sender.reporter.status(request, held),
        "Get results, questions and progress of your and other leads' tasks.",
        task_id="only this one",
        first="to continue a long result",
        wait_seconds="only if told to",
    ),
    own_tool(
        "tell",
        Tell,
        lambda sender, request, held: sender.tell(request, held),
        "Correct a task that you delegated. On a finished or failed worktree task, this continues that "
        "agent's conversation, for a further answer or commit.",
        text="a title line, then the details",
        to="to move a worktree task to another program",
        branch="to move an unlanded change to this branch",
        files="to attach",
    ),
    own_tool(
        "cancel",
        Cancel,
        lambda sender, request, held: sender.cancel(request, held),
        "Cancel a task that you delegated.",
    ),
)
TOOLS: Final = tuple(structs.replace(tool, is_always_loaded=True) for tool in _TOOLS)
