"""Choose the agent program and model for each task, and report switches to and from fallbacks.

A *fallback* takes over when the first choice is at its usage limit, or when the task has failed or been sent
back. The task's assignment may name the model and its effort.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from tessera.changes.change import Cause
from tessera.changes.lookups import unlanded_rounds
from tessera.landing.lifecycle import agent_checkpoint
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
from tessera.landing.lifecycle.held_change import change_of, held
from tessera.repository.config import FILE, Agents
from tessera.team.agents.agent_limits import AgentLimits
from tessera.team.agents.launching.choices import Choice, choices_of, pick
from tessera.worker import Context, Failed


class Chooser:
    """Chooses each task's agent program and model: the worker's first choice, or a fallback."""

    def __init__(
        self, limits: AgentLimits, block: Agents, resumes: Sequence[Agents], say: Callable[[str], object]
    ) -> None:
        """Create a chooser for one worker.

        Args:
            limits: Provides the agent programs and models to choose from, and the state of their usage
                limits.
            block: The worker's `[[agents]]` settings.
            resumes: The `[[agents]]` settings of other workers, whose interrupted tasks this worker may
                resume.
            say: Prints a message for the user.
        """
        self._accounts = limits.accounts
        self._block = block
        self._own = limits.choices
        self._known = [*self._own, *(choice for block in resumes for choice in choices_of(block))]
        self._say = say
        self._has_left_first_choice = False  # because its account was paused

    def choices(self, model: str, effort: str) -> list[Choice]:
        """Return the first choice and the fallbacks for a task. Its assignment may name a model or effort."""
        if not (model or effort):
            return self._own
        return choices_of(replace(self._block, model=model or self._block.model, effort=effort or None))

    def choice_of(self, saved: Checkpoint) -> Choice | None:
        """Return the agent program and model with which to continue the attempt in `saved`.

        Prefer the attempt's exact settings, and otherwise any settings with the same agent program. Return
        None if this worker is not configured for that program.
        """
        requested = (saved.requested_model, saved.requested_effort)
        known = self.choices(*requested) if any(requested) else self._known
        same_program = [choice for choice in known if choice.name == saved.program]
        exact = [choice for choice in same_program if choice.key == saved.choice]
        return next(iter(exact or same_program), None)

    def choose(self, context: Context, resumed: Checkpoint | None, title: str) -> Choice | None:
        """Choose the agent program and model for a claimed task. Return None if all are at a usage limit.

        To continue an attempt, pass its checkpoint as `resumed`. The attempt keeps its program and model if
        they are still usable. The choice is recorded in `resumed`.

        Raise `Failed` if the assignment names a model, and the settings no longer allow that.
        """
        model = change_of(context).assignment.model
        if model and (self._block.command or self._block.model not in (None, model)):
            raise Failed(
                f"the model {model} cannot be used, because {FILE} now sets this agent's `model` or"
                " `command`. To continue without it, call tell with `to`",
                retry=False,
            )
        choices = self.choices(model, change_of(context).assignment.effort)
        paused = self._accounts.paused()
        current = None if resumed is None else self.choice_of(resumed)
        if resumed is not None and current is not None and not current.wait_seconds(paused):
            current.record_in(resumed)
            return current
        retries = self._retries(context)
        chosen = pick(choices, retries, paused)
        without_pauses = pick(choices, retries, {})
        if chosen is None or without_pauses is None:
            return None
        first = choices[0]
        if resumed is not None:
            self._say(f"switching from {current or resumed.program} to {chosen}: {title} (usage limit)")
            # A session keeps its model, so only a new one returns to the program's default.
            if current is None or current.runs != chosen.runs or (current.model and not chosen.model):
                resumed.session = resumed.continues = ""
            chosen.record_in(resumed)
        elif chosen != without_pauses:
            self._say(f"switching from {without_pauses} to {chosen}: {title} (usage limit)")
        elif chosen != first:
            reason = "the last attempt failed" if context.lease.failures else "its work was sent back"
            self._say(f"falling back to {chosen}: {title} ({reason})")
        elif self._has_left_first_choice:
            self._say(f"switching back to {first}: {title} (the usage limit has reset)")
        if chosen == first or first.wait_seconds(paused):
            self._has_left_first_choice = chosen != first
        return chosen

    def _retries(self, context: Context) -> int:
        """Count how often a task has failed in any round, plus how often the merge queue has rejected it."""
        failures = context.lease.failures
        returned = change_of(context).returned
        if len(self._own) == 1 or returned is None:
            return failures
        earlier = (
            agent_checkpoint.read(each.agent) for each in unlanded_rounds(context.store, held(context))
        )
        return (
            failures
            + returned.causes.count(Cause.MERGE_QUEUE)
            + sum(each.failures for each in earlier if each)
        )
