"""Find what a step changed in a value, and make the same changes on a replay.

A patch is `[path, operation, *operands]`. The path leads to a container or object through the value as it was
when the step was called. Operands are absolute, so a patch that is applied twice has no further effect.

A replay skips the recorded steps, so it needs patches to see, for example, what a step appended to a list.
`older` has the ids of objects that existed before the run began, which are never patched.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Container, Iterable, Iterator
from itertools import chain
from types import CellType
from typing import Any, NamedTuple

from tessera.core.documents.plain_json import fields_of
from tessera.durable.inputs.objects import SCALARS, Lifetimes, is_array, is_own_class, members_of
from tessera.durable.inputs.snapshot import Snapshot, hash_of
from tessera.durable.stored.objects import flat_fields


class Change(NamedTuple):
    """A change to one container or object.

    Attributes:
        patch: What `apply` needs to repeat it.
        target: The container or object.
        objects: What it stores that cannot be restored, such as a connection.
        replaces: True if it assigns an attribute that the object already had.
        old: The attribute or entry that it replaces, if any.
    """

    patch: list[Any]
    target: Any
    objects: list[Any]
    replaces: bool
    old: object


def find(snapshot: Snapshot, lifetimes: Lifetimes, seen: set[int]) -> Iterator[Change]:
    """Yield the changes since `snapshot`, outer objects first. `seen` holds visited ids."""
    flat = flat_fields(snapshot.value)
    if flat is not None and flat == snapshot.before.get(id(snapshot.value)):
        return
    before = _copies(snapshot, (part for part in snapshot.plain.values() if not _are_equal(*part)))
    queue: list[tuple[Any, list[Any], bool]] = [(snapshot.value, [], False)]
    for value, path, in_object in queue:
        if id(value) not in before or id(value) in seen or (path and id(value) in lifetimes.older):
            continue
        seen.add(id(value))
        old = before[id(value)]
        is_object = isinstance(old, dict) and not isinstance(value, dict | CellType)
        may_be_client = in_object or (is_object and (bool(snapshot.objects) or not _has_only_fields(value)))
        for change in _changes(value, old):
            is_cached = change[0] == "set" and hasattr(type(change[-1]), "close")  # such as a connection
            objects = Snapshot(change, lifetimes).objects if may_be_client or is_cached else ()
            foreign = [each for each in objects if not is_own_class(each.__class__, lifetimes.package)]
            replaced = old.get(change[1]) if change[0] == "set" and isinstance(old, dict) else None
            yield Change([path, *change], value, foreign, is_object and change[1] in old, replaced)
        if isinstance(old, dict | list | tuple):
            members = old.items() if isinstance(old, dict) else enumerate(old)
            queue += [(item, [*path, key], may_be_client) for key, item in members if id(item) in before]


def apply(snapshot: Snapshot, patches: list[list[Any]], older: Container[int], *, is_alone: bool) -> None:
    """Apply patches from `find` in place, except to objects whose id is in `older`.

    Raises:
        LookupError: A patch's path does not exist. Unless the step `is_alone`, a container may lack an item:
            a concurrent step has added it, and that step's own patch has the whole of it.
    """
    before = _copies(snapshot, snapshot.plain.values())
    for path, operation, *operands in reversed(patches):
        trail = [snapshot.value]
        try:
            for key in path:
                # Items of a list may have moved. Under a key, another patch may have put a newer copy.
                parent = trail[-1]
                old = before.get(id(parent))
                is_indexed = isinstance(old, list) and key < len(old)
                members: Any = old if is_indexed else parent if type(parent) is dict else members_of(parent)
                trail.append(members[key])
            if not any(id(each) in older for each in trail):
                _OPERATIONS[operation](trail[-1], before.get(id(trail[-1]), ()), *operands)
        except LookupError:
            if is_alone or not isinstance(trail[-1], Collection | None):
                raise


def _copies(snapshot: Snapshot, plain: Iterable[tuple[list[Any], list[Any]]]) -> dict[int, Any]:
    """Return a snapshot's shallow copies by id, including those of the given parts of `Snapshot.plain`."""
    before = dict(snapshot.before)
    for containers, copies in plain:
        before.update(zip(map(id, containers), copies, strict=True))
    return before


def _has_only_fields(value: Any) -> bool:
    fields = fields_of(value)
    return fields is not None and fields.keys() == members_of(value).keys()


def _changes(value: Any, old: Any) -> Iterator[list[Any]]:
    """Yield the operations that turn the shallow copy `old` into what `value` holds now."""
    if is_array(value):
        if Snapshot(value).outline != old:
            yield ["array", value]
        return
    new = members_of(value)
    if isinstance(new, dict):
        changed = {key: item for key, item in new.items() if key not in old or not _is_same(old[key], item)}
        if isinstance(value, CellType) and type(new.get("cell_contents")) in SCALARS:
            changed = new  # a concurrent step may have recorded a value that this one has since undone
        # Patches are applied last to first, and new keys must keep their order.
        if isinstance(value, dict) and [key for key in old | new if key in new] != list(new):
            yield ["order", list(new)]
        yield from (["set", key, item] for key, item in reversed(changed.items()))
        yield from (["delete", key] for key in old if key not in new)
    elif isinstance(new, set):
        if new != old:
            yield ["members", list(new - old), list(old - new)]
    else:
        moved = [index for index, same in enumerate(map(_is_same, old, new)) if not same]
        if len(old) == len(new) and not {id(old[i]) for i in moved} & {id(new[i]) for i in moved}:
            yield from (["set", index, new[index]] for index in moved)
        else:
            start = min(len(old), len(new), *moved[:1])
            yield ["tail", start, new[start:]]


def _set(target: Any, _old: Any, key: Any, item: Any) -> None:
    if isinstance(target, dict | list | deque | bytearray):
        if (isinstance(target, dict) and key not in target) or not _is_copy(target[key], item):
            target[key] = item
    elif key not in (members := members_of(target)) or not _is_copy(members[key], item):
        if key in getattr(type(target), "model_fields", ()):  # assigning would run its validators again
            vars(target)[key] = item
            target.model_fields_set.add(key)
        else:
            setattr(target, key, item)


def _delete(target: Any, _old: Any, key: Any) -> None:
    if isinstance(target, dict):
        target.pop(key, None)
    elif key in members_of(target):
        delattr(target, key)


def _order(target: Any, _old: Any, keys: list[Any]) -> None:
    for key in filter(target.__contains__, keys):
        target[key] = target.pop(key)


def _members(target: Any, _old: Any, added: list[Any], removed: list[Any]) -> None:
    target.difference_update(removed)
    target.update(added)


def _tail(target: Any, old: Any, start: int, items: list[Any]) -> None:
    """Replace a list's items from `start`. Keep equal items, and those that another branch has appended."""
    current = [(_key(item), item) for item in reversed([target.pop() for _ in range(start, len(target))])]
    available: defaultdict[str, deque[Any]] = defaultdict(deque)
    for key, item in current:
        available[key].append(item)
    keys = list(map(_key, items))
    target.extend(
        available[item_key].popleft() if available[item_key] else item
        for item_key, item in zip(keys, items, strict=True)
    )
    known = Counter(keys) | Counter(map(_key, old[start:]))
    for key, item in current:
        known[key] -= 1
        if known[key] < 0:
            target.append(item)


def _array(target: Any, _old: Any, new: Any) -> None:
    if type(target).__name__ == "ndarray":
        target[...] = new
    else:  # data frames have no public method that replaces their rows and columns in place
        target.__init__(new)


def _key(value: object) -> str:
    """Return a hash of a value's contents."""
    return hash_of(Snapshot(value, _NO_RUN).outline)


def _is_copy(one: object, other: object) -> bool:
    """Return True for two values that are the same data, so that the existing one can be kept."""
    return type(one) is type(other) and _key(one) == _key(other) and not Snapshot(one).objects


def _is_same(one: object, other: object) -> bool:
    return one is other or (type(one) is type(other) and type(one) in SCALARS and one == other)


def _are_equal(containers: list[Any], copies: list[Any]) -> bool:
    try:
        return containers == copies and list(chain(*containers)) == list(chain(*copies))  # and key order
    except Exception:  # the step has stored something like an array, which compares item by item
        return False


_NO_RUN = Lifetimes(None)
# Each takes the target, its shallow copy from before the step, and the patch's operands.
_OPERATIONS: dict[str, Any] = {
    "require": lambda target, _old, key: members_of(target)[key],
    "set": _set,
    "delete": _delete,
    "order": _order,
    "members": _members,
    "tail": _tail,
    "array": _array,
}
