"""Choose the agent program and model for each task, and report switches to and from fallbacks.

A *fallback* takes over when the first choice is at its usage limit, or when the task has failed or been sent
back. A *lead*, the agent that delegated the task, may have chosen the model.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from tessera.changes.calls import call_in
from tessera.changes.names import Cause
from tessera.core.errors import NotFound
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
from tessera.landing.lifecycle.work import returned_in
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

    def choices(self, model: str) -> list[Choice]:
        """Return the first choice and the fallbacks for a task whose lead has chosen `model`, or none."""
        return choices_of(replace(self._block, model=model)) if model else self._own

    def choice_of(self, saved: Checkpoint) -> Choice | None:
        """Return the agent program and model with which to continue the attempt in `saved`.

        Prefer the attempt's exact settings, and otherwise any settings with the same agent program. Return
        None if this worker is not configured for that program.
        """
        known = self.choices(saved.requested_model) if saved.requested_model else self._known
        same_program = [choice for choice in known if choice.name == saved.program]
        exact = [choice for choice in same_program if choice.key == saved.choice]
        return next(iter(exact or same_program), None)

    def choose(self, context: Context, resumed: Checkpoint | None, title: str) -> Choice | None:
        """Choose the agent program and model for a claimed task. Return None if all are at a usage limit.

        To continue an attempt, pass its checkpoint as `resumed`. The attempt keeps its program and model if
        they are still usable. The choice is recorded in `resumed`.

        Raise `Failed` if the task's lead has chosen a model, and the settings no longer allow that.
        """
        model = call_in(context.lease.brief).model
        if model and (self._block.command or self._block.model not in (None, model)):
            raise Failed(
                f"the model {model} cannot be used, because {FILE} now sets this agent's `model` or"
                " `command`. To continue without it, call tell with `to`",
                retry=False,
            )
        choices = self.choices(model)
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
        """Count how often a task has failed, plus how often the merge queue has rejected its work.

        The count includes earlier tasks for the same work, because each rejection creates a new task.
        """
        lease = context.lease
        store = context.store
        retries = lease.failures
        if len(self._own) > 1 and (returned := returned_in(lease.brief)) is not None:
            retries -= sum(cause != Cause.MERGE_QUEUE for cause in returned.causes)
            for task_id in team_tasks.attempts_of(store.task(lease.task_id))[:-1]:
                retries += 1
                with suppress(NotFound):  # deleted after its retention period
                    retries += store.task(task_id).failures
        return retries
