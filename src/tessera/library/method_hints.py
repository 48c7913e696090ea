"""Name the right method when a program uses one that a store does not have."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any


class MethodHints:
    """A base class whose `AttributeError` for `create_queue` names `define_queue`."""

    if not TYPE_CHECKING:  # type checkers must keep reporting unknown attributes

        def __getattr__(self, name: str) -> Any:
            if inherited := getattr(super(), "__getattr__", None):
                return inherited(name)
            if name.startswith("_") or hasattr(type(self), name):
                return object.__getattribute__(self, name)  # raises the original error, as of a property
            method = next((each for each in _candidates(name) if hasattr(type(self), each)), None)
            advice = f": use {method}()" if method else ""
            if "mail" in name or "inbox" in name:
                advice = ": mail is separate from the store, so use tessera.messages.open(directory)"
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}{advice}")


def _candidates(name: str) -> Iterator[str]:
    """Yield what a method called `verb` or `verb_noun` may be called here, the likeliest first."""
    from tessera.core.synonyms import meanings

    yield from (meaning.name for meaning in meanings(name))
    typed, _, noun = name.partition("_")
    noun = noun or "task"
    verbs = [typed, *(meaning.name for meaning in meanings(typed) if "_" not in meaning.name)]
    for verb in verbs:
        yield f"{verb}_{noun}"
        if noun in ("task", "job", "lease", "result"):
            yield verb
        yield f"{verb}_{noun}s"
    if "show" in verbs or "get" in verbs:
        yield noun
    if "list" in verbs:
        yield noun.removesuffix("s") + "s"
    yield f"list_{name}"
    yield f"define_{name}"
