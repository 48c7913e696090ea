"""Ask the user whether a lead may attach files from outside its checkout.

They decide in a dialog of the lead's program, which then repeats the tool call with their reply. Where no
dialog can show every path, a stored question asks them instead. Only a person can answer either.
"""

from __future__ import annotations

import hashlib
import textwrap
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from typing import Any, Final

from tessera.changes.names import LIMITS_QUEUE
from tessera.changes.reviews.display import one_line
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.core.limits import DAY_SECONDS, REASON_BYTES_MAX
from tessera.core.states import ENDED_STATES
from tessera.library import Tessera
from tessera.mcp.declarations import Caller
from tessera.queue.state import removed_tasks
from tessera.repository.permissions.rules import ALLOW, ANSWER_SCHEMA, REFUSE
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.terminal import Terminal
from tessera.team.joined.tools.user_answers import LATER, MESSAGE_WIDTH_MIN

KEY_CHARS: Final = 24
_QUESTION: Final = "Give these files from outside the checkout to another agent?"
_SHORT_QUESTION: Final = "Give the agent these outside files?"  # a dialog cuts a longer title off
_TITLE: Final = "Attach files from outside the checkout"


class DialogNeeded(Exception):
    """The client must show `forms` to the user, and repeat the tool call."""

    def __init__(self, forms: dict[str, dict[str, Any]]) -> None:
        super().__init__()
        self.forms = forms


def require_consent(session: JoinedSession, caller: Caller, paths: Sequence[str], text: str) -> str | None:
    """Return once the user has allowed the call with `text` to attach `paths`.

    Returns:
        The id of the task with their stored answer, if there is one. Pass it to `use_up` after the call.

    Raises:
        DialogNeeded: The user can be asked now.
        Forbidden: They have refused, or have yet to answer.
    """
    key = hashlib.sha256(ascii((session.name, text, sorted(paths))).encode()).hexdigest()[:KEY_CHARS]
    lines = [one_line(path) for path in paths]
    reply = caller.replies.get(key)
    answer = (reply.content or {}).get("answer") if reply and reply.action == "accept" else None
    if answer == ALLOW:
        return None
    if answer == REFUSE:
        raise _refusal()
    store = session.store()
    task_id, is_asked = _question_task(store, key)
    terminal = session.terminal()
    form = _form(lines, terminal) if terminal and caller.takes_forms else None
    if form and not (reply or is_asked):
        raise DialogNeeded({key: form})
    _require_stored_answer(store, task_id, lines, session.name)
    return task_id


def use_up(store: Tessera, task_id: str) -> None:
    """End the task of a stored answer, which holds for only one call."""
    with suppress(InvalidState):  # it has just expired
        store.cancel(task_id, "the answer has been used")


def _form(paths: Sequence[str], terminal: Terminal) -> dict[str, Any] | None:
    """Return the parameters of an MCP elicitation, or None if any path would be cut."""
    width = terminal.message_width
    if width < MESSAGE_WIDTH_MIN:
        return None
    lines = [
        part
        for path in paths
        for part in textwrap.wrap(path, width, drop_whitespace=False, break_on_hyphens=False)
    ]
    if len(lines) > terminal.message_lines:
        return None
    answer = {"type": "string", "title": _SHORT_QUESTION, "enum": [LATER, ALLOW, REFUSE]}
    schema = {"type": "object", "properties": {"answer": answer}, "required": ["answer"]}
    return {"mode": "form", "message": "\n".join(lines), "requestedSchema": schema}


def _question_task(store: Tessera, key: str) -> tuple[str, bool]:
    """Return the id of the task that asks about a call, and whether it exists already."""
    for repetition in count():
        task_id = f"attach-{key}-{repetition}"
        try:
            task = store.task(task_id)
        except NotFound as error:
            if not removed_tasks.was_removed(error):
                return task_id, False
        else:
            if task.queue == LIMITS_QUEUE and task.state not in ENDED_STATES:
                break
    return task_id, True


def _require_stored_answer(store: Tessera, task_id: str, paths: Sequence[str], name: str) -> None:
    """Ask the user, unless the task `task_id` has done so. Raise `Forbidden` until they allow it."""
    question = "\n".join([_QUESTION, *paths])
    if len(question.encode()) > REASON_BYTES_MAX // 2:
        raise InvalidRequest("files: their paths are too long to show to the user", next="Attach fewer.")
    try:
        questions = store.questions(task_id).questions
    except NotFound:
        if LIMITS_QUEUE not in {queue.name for queue in store.queues()}:
            store.define_queue(LIMITS_QUEUE)
        store.enqueue(
            queue=LIMITS_QUEUE,
            kind=task_id,  # by which only this task is claimed
            brief={"question": question},
            task_id=task_id,
            title=_TITLE,
            labels={},
            cancel_after_seconds=DAY_SECONDS,
        )
        questions = []
    if not questions and (lease := store.claim(LIMITS_QUEUE, name, [task_id])):
        subject = {"action": "attach", "what": ", ".join(paths)}
        options: dict[str, Any] = {"input_schema": ANSWER_SCHEMA, "purpose": "permission", "subject": subject}
        store.park(task_id, lease.fencing_token, question, **options)
        questions = store.questions(task_id).questions
    if not questions:
        raise InvalidState("the question for the user is still being stored", next="Call again in a minute.")
    asked = questions[0]
    if not asked.answered_at:
        raise Forbidden(
            "files: nothing was sent, because the user must first allow the files outside the checkout",
            next=f"Tell them to run `tessera answer {asked.question_id} {ALLOW}` in a terminal of their own,"
            " or to answer in the web UI. Then repeat this call. Do not run that or copy the files yourself.",
        )
    if asked.answer != ALLOW:
        use_up(store, task_id)
        raise _refusal()


def _refusal() -> Forbidden:
    return Forbidden(
        "files: the user has refused to attach the files outside the checkout",
        next="Call again without them. Do not copy them, or paste their content.",
    )
