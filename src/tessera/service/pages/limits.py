"""`/admin/queues/{queue}/limits`: how many tasks of a queue may start, and what keeps them from it."""

from __future__ import annotations

from typing import Any, Final

from tessera import models
from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest
from tessera.core.typed_times import seconds
from tessera.service.answers import Answer
from tessera.service.pages.templates_rendering import path_of
from tessera.service.pages.trouble import Watch
from tessera.service.pages.visit import PageActions, Visit, elsewhere, refuse_fields

_ABOUT: Final = ("kind", "resource")


class LimitPages:
    """The limits of a queue, and the buttons beside them."""

    def __init__(self, desk: PageActions, watch: Watch) -> None:
        self._desk, self._watch = desk, watch

    async def show(self, visit: Visit) -> Answer:
        """What is limited, what is in use or paused, and how many tasks wait for that."""
        refuse_fields(visit.fields, "after")
        queue, after = visit.named["queue"], visit.fields.get("after")
        ask = {"queue": queue} if after is None else {"queue": queue, "after": after}
        found: models.Limits = await self._desk.look(visit, "limits", models.convert(ask, models.AskLimits))
        path = ("admin", "queues", found.queue, "limits")
        following = None if found.next is None else path_of(*path, after=found.next)
        return await self._watch.page(
            visit, "limits.html", found=found, following=following, this=path_of(*path)
        )

    async def define(self, visit: Visit) -> Answer:
        """Limit what the form names; without a number, limit it no more."""
        numbers = {name: _number(visit, name) for name in ("at_once", "per_minute") if visit.told(name)}
        await self._desk.act(visit, "define_limit", _asked(visit, models.DefineLimit, **numbers))
        return elsewhere(path_of("admin", "queues", visit.named["queue"], "limits"))

    async def pause(self, visit: Visit) -> Answer:
        """Let nothing of it start for a while; for 0, let it start again."""
        try:
            pause = seconds(visit.told("duration"))
        except ValueError as error:
            raise InvalidRequest(f"duration: {error}") from error
        ask = _asked(visit, models.PauseStarts, seconds=pause)
        await self._desk.act(visit, "pause_starts", ask)
        return elsewhere(path_of("admin", "queues", visit.named["queue"], "limits"))


def _asked(visit: Visit, model: Any, **fields: object) -> Any:
    """A request about the queue, or about the kind or resource that the form names."""
    about = {name: told for name in _ABOUT if (told := visit.told(name).strip())}
    return models.decode(strict_json({"queue": visit.named["queue"], **about, **fields}), model)


def _number(visit: Visit, name: str) -> int:
    told = visit.told(name)
    if not told.isascii() or not told.isdigit() or len(told) > 9:
        raise InvalidRequest(f"{name}: a whole number")
    return int(told)
