"""Random annotations with matching arguments, and a description of everything that a function can observe."""

import dataclasses
import enum
import random
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic

WORDS = ["name", "iban", "amount", "", "é", "\uff5e", "😀", "10", "9", "a b", '"']
FLOATS = [0.0, -0.0, 1.0, -3.0, 0.1, 1e-7, 1e21, 2.5e15, 7, 0]
ZONES = [
    None,
    UTC,
    ZoneInfo("UTC"),
    ZoneInfo("Europe/Berlin"),
    ZoneInfo("Australia/Lord_Howe"),
    timezone(timedelta(hours=-5)),
    timezone(timedelta(hours=1), "CET"),
]
# In Berlin, the first does not exist and the second occurs twice.
MOMENTS = [datetime(2027, 3, 28, 2, 30), datetime(2027, 10, 31, 2, 30), datetime(2027, 3, 23, 9, 0, 0, 1)]


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


def moment(rng):
    return rng.choice(MOMENTS).replace(tzinfo=rng.choice(ZONES), fold=rng.randrange(2))


HASHABLE = [
    (int, lambda rng: rng.choice([0, -1, 2**53 - 1])),
    (str, lambda rng: rng.choice(WORDS)),
    (Colour, lambda rng: rng.choice(list(Colour))),
    (UUID, lambda rng: UUID(int=rng.getrandbits(128))),
    (date, lambda rng: rng.choice(MOMENTS).date()),
    (datetime, lambda rng: MOMENTS[2].replace(tzinfo=rng.choice(ZONES[1:]))),
]
SCALARS = [
    *HASHABLE,
    (bool, lambda rng: rng.random() < 0.5),
    (float, lambda rng: rng.choice(FLOATS)),
    (int | float | None, lambda rng: rng.choice([*FLOATS, None])),
    (Literal["a", "b"], lambda rng: rng.choice("ab")),
    (Decimal, lambda rng: Decimal(rng.choice(["1.10", "-0", "1E+3"]))),
    (Path, lambda rng: Path(rng.choice(["a/b", "/", "."]))),
    (bytes, lambda rng: rng.choice([bytes, bytearray])(b"ab")),
    (timedelta, lambda rng: timedelta(seconds=rng.uniform(-1e6, 1e6))),
    (datetime, moment),
    (time, lambda rng: moment(rng).timetz()),
]


def some(rng, make):
    return [make(rng) for _ in range(rng.randrange(4))]


def untyped(rng, depth=2):
    choice = rng.randrange(4 if depth else 2)
    if choice < 2:
        return rng.choice([FLOATS, [*WORDS, None, True]][choice])
    items = some(rng, lambda rng: untyped(rng, depth - 1))
    return rng.choice([list, tuple])(items) if choice == 2 else mapping(rng, rng.sample(WORDS, 3), items)


def mapping(rng, keys, items):
    pairs = dict(zip(keys, items, strict=False))
    return rng.choice([dict, dict, OrderedDict, Counter, lambda pairs: defaultdict(list, pairs)])(pairs)


def sequence(rng, items):
    return rng.choice([list, tuple, deque, lambda items: deque(items, 5)])(items)


def annotation(rng, depth=3):
    """Return an annotation, and a function that makes a value for it."""
    choice = rng.randrange(13 if depth else 2)
    if choice < 2:
        return rng.choice([SCALARS, [(Any, untyped)]][choice])
    hint, make = annotation(rng, depth - 1)
    key, make_key = rng.choice(HASHABLE)
    if choice == 2:
        container = rng.choice([list[hint], Sequence[hint], tuple[hint, ...], deque[hint]])
        return container, lambda rng: sequence(rng, some(rng, make))
    if choice == 3:
        container = rng.choice([dict[key, hint], Mapping[key, hint]])
        return container, lambda rng: mapping(rng, some(rng, make_key), some(rng, make))
    if choice == 4:
        container = rng.choice([set[key], frozenset[key]])
        return container, lambda rng: rng.choice([set, frozenset])(some(rng, make_key))
    if choice == 5:
        return tuple[hint, key], lambda rng: (make(rng), make_key(rng))
    if choice == 6:
        return hint | None, lambda rng: rng.choice([make(rng), None])
    if choice == 7:
        kind = TypedDict("Fields", {"z": hint, "a": key})  # noqa: UP013 - the field's type is generated
        return kind, lambda rng: dict(rng.sample([("z", make(rng)), ("a", make_key(rng))], 2))
    if choice == 8:
        return model(rng)
    kind = record_class(choice - 9, [("z", hint), ("a", key)])
    return kind, lambda rng: kind(make(rng), make_key(rng))


def record_class(index, fields):
    return [
        lambda: dataclasses.make_dataclass("Plain", fields),
        lambda: dataclasses.make_dataclass("Frozen", fields, frozen=True, slots=True),
        lambda: msgspec.defstruct("Struct", fields, frozen=True),
        lambda: NamedTuple("Pair", fields),
    ][index]()


class Patch(pydantic.BaseModel, extra="allow", frozen=True):
    at: datetime
    note: str | None = None
    tags: list[str] = pydantic.Field(default_factory=list)
    scores: dict[str, float] = {}
    anything: Any = None
    inner: "Patch | None" = None


def model(rng):
    def make(rng):
        optional = {
            "note": rng.choice([None, "x"]),
            "tags": rng.sample(WORDS, 2),
            "scores": dict.fromkeys(rng.sample(WORDS, 3), 1.0),
            "anything": untyped(rng),
            "inner": Patch(at=moment(rng)),
            "second_extra": untyped(rng),
            "extra": 1.0,
        }
        fields = dict(rng.sample(list(optional.items()), rng.randrange(6)))
        return rng.choice([Patch, Patch.model_construct])(at=moment(rng), **fields)  # SDKs do not validate

    return Patch, make


def case(seed):
    """Return an annotation, and three values for it."""
    rng = random.Random(seed)
    hint, make = annotation(rng)
    return hint, [make(rng) for _ in range(3)]


def observed(value):
    """Describe a value's types and contents in order, independently of the code under test."""
    name = type(value).__name__
    if isinstance(value, pydantic.BaseModel):
        return f"{name}({observed(dict(value))}, set={sorted(value.model_fields_set)})"
    if isinstance(value, msgspec.Struct):
        return f"{name}({observed(msgspec.structs.asdict(value))})"
    if dataclasses.is_dataclass(value):
        return f"{name}({[observed(getattr(value, field.name)) for field in dataclasses.fields(value)]})"
    if isinstance(value, dict):
        pairs = [f"{observed(key)}: {observed(item)}" for key, item in value.items()]
        return f"{name}({', '.join(pairs)}, {getattr(value, 'default_factory', '')})"
    if isinstance(value, set | frozenset):
        return f"{name}({sorted(map(observed, value))})"
    if isinstance(value, list | tuple | deque):
        return f"{name}({', '.join(map(observed, value))}, {getattr(value, 'maxlen', '')})"
    return f"{name}({value!r})"
