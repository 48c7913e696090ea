"""The states of tasks, steps and messages between agents, and their allowed transitions.

`queue/state/tasks.py` is the only module that writes task states, and it checks every transition
against `TASK`. Attempting a transition that is not in the table is a bug in the caller.
`docs/reference/states.md` is generated from the tables.

A *leased* task is running, and a *dead* one has failed for good. To *requeue* is to retry as a new task, and
to *park* is to wait for a person. `JOB_*` are the states of a recorded LLM call.

Three transitions are easy to overlook:

- `ready` -> `dead`: A claim finds that the task's stored input (its brief) no longer matches its hash.
- `ready` -> `waiting`: A failed child or dependency is requeued, or a task that it needs has failed.
- `waiting` -> `waiting`: A task is parked for human input, and meanwhile one of its children or dependencies
  is requeued. When the input arrives, the task must still wait for the requeued task.
"""

from typing import Final

READY, LEASED, WAITING, DONE, DEAD, CANCELLED = range(6)
STATES: Final = ("ready", "leased", "waiting", "done", "dead", "cancelled")
# What text for people calls each state. Storage, JSON and URLs use `STATES`.
STATE_WORDS: Final = ("queued", "running", "waiting", "done", "failed", "cancelled")
STATE_NUMBER: Final = {name: number for number, name in enumerate(STATES)}
ENDED: Final = frozenset({DONE, DEAD, CANCELLED})
FAILED: Final = frozenset({DEAD, CANCELLED})  # ended without a result
ENDED_STATES: Final = frozenset(STATES[number] for number in ENDED)
CHILDREN, DEPENDENCIES, INPUT = range(3)
WAIT_REASONS: Final = ("children", "dependencies", "input")
NEW: Final = None
CANCEL_REQUESTED: Final = "cancel_requested"
JOB_RUNNING: Final = frozenset({"queued", "in_progress"})
JOB_ENDED: Final = frozenset({"completed", "failed", "cancelled", "incomplete"})
# (from, to) -> the event types that can record the transition
TASK: Final[dict[tuple[int | None, int], frozenset[str]]] = {
    (NEW, READY): frozenset({"enqueued", "requeued"}),
    (NEW, WAITING): frozenset({"enqueued", "requeued"}),
    (READY, LEASED): frozenset({"claimed"}),
    (LEASED, DONE): frozenset({"submitted"}),
    (LEASED, READY): frozenset({"retry_scheduled", "released"}),
    (LEASED, DEAD): frozenset({"dead_lettered"}),
    (LEASED, WAITING): frozenset({"split", "parked"}),
    (WAITING, READY): frozenset({"parent_ready", "dependencies_met", "resumed", "park_expired"}),
    (WAITING, WAITING): frozenset({"resumed", "park_expired", "parked"}),
    (READY, WAITING): frozenset({"held_back", "parked"}),
    (READY, DEAD): frozenset({"dead_lettered"}),
    (READY, CANCELLED): frozenset({"cancelled"}),
    (LEASED, CANCELLED): frozenset({"cancelled"}),
    (WAITING, CANCELLED): frozenset({"cancelled"}),
}
PUBLISHED: Final = "published"
# (from, to) -> the crash point after that step. Every step is idempotent, so recovery starts from the
# beginning. A message that has its row is not delivered again, and one that the head points to is only
# cleaned up.
PUBLICATION: Final[dict[tuple[str | None, str], str]] = {
    (NEW, "reserved"): "message.pending",
    ("reserved", "active"): "message.active",
    ("active", "delivered"): "message.recipient",
    ("delivered", "recorded"): "message.row",
    ("recorded", "linked"): "message.node",
    ("linked", "committed"): "message.head",
    ("committed", "receipted"): "message.key",
    ("receipted", "cleared"): "message.pending_cleanup",
    ("cleared", PUBLISHED): "message.active_cleanup",
    ("reserved", "abandoned"): "message.abandoned",
    ("active", "abandoned"): "message.abandoned",
    ("delivered", "abandoned"): "message.abandoned",
}
# How the `detail` of these entries begins (see durable/history/entries.py).
_STEP_ENDINGS: Final = {'{"type":"stopped"': "stopped", '{"type":"abandoned"': "cancelled"}


def state_word(state: str) -> str:
    """Return the word for people for a stored state, such as "failed" for `dead`. Keep any other name."""
    return STATE_WORDS[STATE_NUMBER[state]] if state in STATE_NUMBER else state


def stored_state(word: str | None) -> str | None:
    """Return the stored state for a word, such as `dead` for "failed". Keep any other value."""
    return STATES[STATE_WORDS.index(word)] if word in STATE_WORDS else word


def step_interruption(detail: str) -> str:
    """Return "stopped", "cancelled" or an empty string, given at least the start of a step's `detail`."""
    return _STEP_ENDINGS.get(detail.partition(",")[0], "")
