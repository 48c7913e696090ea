"""Values come back from JSON unchanged, or are rejected."""

from __future__ import annotations

import json
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import date, datetime
from functools import partial
from types import ModuleType
from typing import Annotated, Any
from uuid import UUID

import msgspec
import pytest
from pydantic import BaseModel, Field

from tessera.core.documents.plain_json import InvalidValue, plain_json
from tessera.durable.stored.classes import class_name, legacy_type
from tessera.durable.validation.shape_builder import shape_of
from tessera.durable.validation.values import (
    fingerprint,
    from_json,
    return_hint,
    round_trip,
    schema_of,
)
from tessera.queue.parking.input_schema import validate_input, validate_schema
from tests.durable.sample_values import (
    FAITHFUL,
    NOON,
    NOTED,
    OWNER,
    Box,
    Colour,
    Dog,
    Doubling,
    Login,
    Loose,
    Owner,
    Page,
    Pet,
    Point,
    Row,
    Size,
    T,
    Twin,
)


def to_json(value: object, hint: Any = Any) -> Any:
    return round_trip(value, shape_of(hint))[0]


def stored(data: object) -> Any:
    return json.loads(json.dumps(data, allow_nan=False))


@pytest.mark.parametrize(
    ("value", "hint"), [each for each in FAITHFUL if each[1] is not Any], ids=lambda part: type(part).__name__
)
def test_round_trip(value: object, hint: Any) -> None:
    """A value comes back equal, and `park` accepts its schema."""
    copy = from_json(stored(to_json(value, hint)), hint)

    assert (copy, type(copy)) == (value, type(value))
    assert fingerprint(copy) == fingerprint(value)
    validate_schema(json.dumps(schema_of(hint)))


@pytest.mark.parametrize(
    ("value", "description"),
    [
        (None, None),
        ([NOON, None], {"list": [{"union": ["datetime:datetime", None]}]}),
        ((1, UUID(int=5)), {"tuple": [None, "uuid:UUID"]}),
        ((NOON,) * 17, {"items": ["datetime:datetime"]}),
        ({Size.BIG}, {"set": [f"{__name__}:Size"]}),
        ({1: Colour.RED}, {"dict": ["builtins:int", f"{__name__}:Colour"]}),
        ({"at": NOON, "text": NOON.isoformat()}, {"keys": {"at": "datetime:datetime"}}),
        (Page[Pet](items=[Pet(name="a")]), {"generic": [f"{__name__}:Page", f"{__name__}:Pet"]}),
    ],
)
def test_type_descriptions_of_the_first_format(value: object, description: Any) -> None:
    assert from_json(plain_json(value), legacy_type(description)) == value


@pytest.mark.parametrize(
    ("value", "hint", "message"),
    [
        ([1, "2"], list[int], r"^\[1\]: expected int, got str"),
        (True, int, "expected int, got bool"),
        (0, Annotated[int, Field(gt=0)], "greater than 0"),
        ([], Annotated[list[int], msgspec.Meta(min_length=1)], "length >= 1"),
        ({"a": [float("nan")]}, Any, r"^a\[0\]: NaN"),
        (object(), Any, "object cannot be stored"),
        (Box(Login(password="hunter2")), Box[Login], "^item.password: cannot store a secret"),
        (Dog(name="a"), Pet, "Dog would come back as Pet"),
        (OWNER.model_copy(update={"pet": Dog(name="a")}), Owner, "^pet: Dog would come back as Pet"),
        (Twin(name="a"), Pet | Twin, "Twin would come back as Pet"),
        (Doubling(number=1), Doubling, "^number: the value would come back changed"),
        (Loose(hidden=1), Loose, "^hidden: the value would come back changed"),
        (NOTED, Loose, "^_note: the value would come back changed"),
        (Loose(anything=NOON), Loose, "^anything: datetime would come back as str"),
        ({"at": NOON}, dict, "^at: datetime would come back as str"),
        ({1: 1}, dict, r"^\[1\]: this .* would be lost"),
        ({1: 1, "1": 2}, Any, "two dict keys"),
        ({"pet": Pet(name="a"), "other": 1}, Row, "^other: this .* would be lost"),
        ([Point(1)], list, "Point would come back as list"),
        (NOON, str | datetime, "datetime would come back as str"),
        (print, Callable[[], None], "cannot be stored"),
    ],
    ids=lambda part: type(part).__name__,
)
def test_what_cannot_come_back_is_rejected(value: object, hint: Any, message: str) -> None:
    """The error has the path, and never a secret."""
    with pytest.raises(InvalidValue, match=message) as raised:
        to_json(value, hint)

    assert "hunter2" not in str(raised.value)


def test_circular_reference() -> None:
    loop: list[object] = []
    loop.append(loop)

    for convert in (to_json, plain_json):
        with pytest.raises(InvalidValue, match="circular"):
            convert(loop)
    assert fingerprint(loop)[1] == []


def test_json_written_by_hand() -> None:
    """Aliases, defaults and generics apply, and an error has the path through every kind of class."""
    box = from_json({"item": {"fullName": "O", "born": "2000-01-01"}}, Box[Owner])

    assert box == Box(Owner(fullName="O", born=date(2000, 1, 1)))
    assert from_json({"name": "a", "tricks": 1, "unknown": 1}, Pet | Dog) == Dog(name="a", tricks=1)
    with pytest.raises(InvalidValue, match=r"^others\[0\].pet.name: Input should be a valid string"):
        from_json({"item": None, "others": [{"pet": {"name": 1}}]}, Box[Row | None])
    with pytest.raises(InvalidValue, match=r"^item: is required"):
        from_json({}, Box[int])


def test_local_classes() -> None:
    """Annotations that are strings can name classes that are defined inside a function."""

    class Inner(BaseModel):
        number: int

    @dataclass
    class Middle:
        inner: Inner

    class Outer(msgspec.Struct):
        middle: Middle

    async def make(number: int) -> Outer:
        return Outer(Middle(Inner(number=number)))

    value = Outer(Middle(Inner(number=1)))

    assert return_hint(partial(make, 1)) is Outer
    assert from_json(to_json(value, Outer), Outer) == value


def test_return_hints() -> None:
    def later() -> Awaitable[list[Pet]]: ...
    def same(value: T) -> list[T]: ...
    def unknown() -> Missing: ...  # noqa: F821
    def unstorable() -> Callable[[], None]: ...

    class Model:
        def __call__(self) -> Pet: ...

    assert return_hint(later) == list[Pet]
    assert return_hint(Model()) is return_hint(Model().__call__) is Pet
    assert {return_hint(function) for function in (same, unknown, unstorable, len, lambda: 1)} == {Any}


def test_a_script_and_its_module_share_classes(monkeypatch: pytest.MonkeyPatch) -> None:
    script = ModuleType("__main__")
    script.__file__ = "/somewhere/my_script.py"
    script.Doc, script.Note = (type(name, (), {"__module__": "__main__"}) for name in ("Doc", "Note"))
    monkeypatch.setitem(sys.modules, "__main__", script)

    assert class_name(script.Doc) == "my_script:Doc"
    assert legacy_type("package.my_script:Note") is script.Note
    with pytest.raises(InvalidValue, match="Import that module"):
        legacy_type("this:Zen")
    assert "this" not in sys.modules


def test_schema_of_nested_models() -> None:
    """The schema keeps the order of fields, and checks nested and optional ones."""
    schema = schema_of(Owner)
    answer = {"fullName": "O", "born": "2000-01-01", "pet": None}

    assert list(schema["properties"])[:3] == ["fullName", "born", "pet"]
    validate_input(json.dumps(answer), json.dumps(schema))
    with pytest.raises(Exception, match=r"input\.pet"):
        validate_input(json.dumps(answer | {"pet": {"name": 1}}), json.dumps(schema))


def test_fingerprints() -> None:
    """Order in sets and dicts does not count, and clients and secrets count by their type."""
    client, login = object(), Login(password="a")
    different = [1, True, "1", 1.5, [1], {1}, {"a": 1}, Pet(name="a"), Twin(name="a"), Pet, Twin, None]

    assert fingerprint({"a": {0, 8}, "b": 1.0}) == fingerprint({"b": 1, "a": {8, 0}})
    assert fingerprint([client, login]) == (
        fingerprint([object(), Login(password="b")])[0],
        [client, login.password],
    )
    assert len({fingerprint(value)[0] for value in different}) == len(different)
