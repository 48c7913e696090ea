"""Find the agents that can run the model that a lead asks for.

Why: docs/decisions/team.md#a-lead-chooses-from-the-programs-own-models
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from tessera.core.errors import InvalidRequest
from tessera.core.text.safe_text import shortened
from tessera.team.started.records import Offer, Startable

MODELS_SHOWN_MAX: Final = 30  # of each program
DESCRIPTION_CHARS_MAX: Final = 80
_CHOOSE_MODEL: Final = (
    "If a listed model is the one that the user means, call again with it, and its agent as `to`. Otherwise"
    " tell the user, and choose no other model for them."
)


class Selection(NamedTuple):
    """A block, and the program's id of a model. The id is empty if the block's own `model` applies."""

    agent: Startable
    model: str


def select_model(agents: Sequence[Startable], wanted: str, offer_of: Callable[[str], Offer]) -> Selection:
    """Return the first of `agents` that has the model `wanted`. `offer_of` takes the name of a block.

    Raise `InvalidRequest` with what each of them offers instead.
    """
    for agent in agents:
        if agent.model and _model_key(agent.model, agent) == _model_key(wanted, agent):
            return Selection(agent, "")
    lines = []
    for agent in agents:
        fixed = f"the user's swarm.toml sets its model to {agent.model}, which cannot be overridden"
        offer = Offer(fixed) if agent.model else offer_of(agent.name)
        if model := _find_model(offer, wanted, agent):
            return Selection(agent, model)
        is_only = sum(each.program == agent.program for each in agents) == 1
        name = agent.program if is_only and agent.name.startswith(f"{agent.program}-") else agent.name
        lines.append(f"{name}: {offer.problem or _listed_models(offer, wanted)}")
    raise InvalidRequest("\n".join([f"model: {wanted} is not available.", *lines]), next=_CHOOSE_MODEL)


def _find_model(offer: Offer, wanted: str, agent: Startable) -> str | None:
    """Return the only model with this id or display name. A part of a name selects nothing."""
    if wanted in offer.models:
        return wanted
    key = _model_key(wanted, agent)
    found = [
        each
        for each, name in offer.models.items()
        if key in (_model_key(each, agent), _model_key(name, agent))
    ]
    return found[0] if len(found) == 1 else None


def _model_key(name: str, agent: Startable) -> list[str]:
    """Return the words of a name without that of its program: "claude-opus-5-5" is like "Opus 5.5"."""
    return [word for word in _words(name) if word != agent.program]


def _words(name: str) -> list[str]:
    return re.findall(r"[^\W_]+", name.casefold())


def _listed_models(offer: Offer, wanted: str) -> str:
    """List the ids, with those first that share the most letters with `wanted` in whole words."""
    words = set(_words(wanted))
    ids = sorted(offer.models, key=lambda each: -len("".join(words.intersection(_words(each)))))
    more = f" and {len(ids) - MODELS_SHOWN_MAX:,} more" if len(ids) > MODELS_SHOWN_MAX else ""
    described = {
        each: f"{each} ({shortened(text, DESCRIPTION_CHARS_MAX)})"
        for each, text in offer.descriptions.items()
    }
    return ", ".join(described.get(each, each) for each in ids[:MODELS_SHOWN_MAX]) + more
