"""Results of steps and tasks come back as they were, also after a deployment."""

import json
import py_compile
import re
import sys
import threading
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import datetime, time, timedelta, timezone
from enum import Flag
from fractions import Fraction
from importlib import import_module
from ipaddress import IPv4Address
from types import ModuleType, SimpleNamespace
from typing import Annotated, Any, Literal
from zoneinfo import ZoneInfo

import msgspec
import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st
from numpy.typing import NDArray
from pydantic import BaseModel, Field, RootModel

from tessera.canonical import canonical
from tessera.core.documents.plain_json import plain_json
from tessera.durable import App, InvalidValue, register_codec
from tessera.durable.costs.usage import Usage
from tessera.durable.stored import classes as stored_classes
from tessera.durable.stored import custom
from tessera.durable.stored.codec import dump, load
from tessera.durable.stored.results import pack, unpack
from tests.durable.round_trips import copies, stored
from tests.durable.sample_values import (
    FAITHFUL,
    NOON,
    NOTED,
    Box,
    Cat,
    Dog,
    Doubling,
    Login,
    Loose,
    Page,
    Pet,
    Row,
    Twin,
)

pytestmark = pytest.mark.external


Access = Flag("Access", "READ WRITE")


class Label(str):
    pass


class Stack(list):
    pass


class Host(BaseModel):
    address: IPv4Address
    port: int = 80


@dataclass(slots=True)
class Growing:
    items: list[int]

    def __post_init__(self):
        self.items.append(0)


class GrowingStruct(msgspec.Struct, frozen=True):
    items: list[int]
    __post_init__ = Growing.__post_init__


class Empty(msgspec.Struct):
    pass


@dataclass
class Section:
    title: str
    children: list["Section"] = field(default_factory=list)

    def __post_init__(self):
        self.pattern = re.compile(self.title)
        for child in self.children:
            child.parent = self


def parameters(hint):
    def function() -> hint: ...

    return App("unused.db").task(function)._declaration.parameters


def submitted(value, hint):
    output, exact = pack(parameters(hint), value)
    return json.loads(canonical(msgspec.json.encode(output), "output", 1 << 20)), stored(exact)


def type_name(value):
    return type(value).__name__


@pytest.mark.parametrize(("value", "hint"), FAITHFUL, ids=type_name)
def test_the_output_is_ordinary_json(value, hint):
    assert dump(value, hint)[0] == plain_json(value)
    assert copies(value, hint) == copies(value) == (value, value)
    assert unpack(parameters(hint), *submitted(value, hint)) == value


@pytest.mark.parametrize(
    "value",
    [
        {"zebra": 1.0, "apple": (1, [2]), 1: -0.0, "1": None, (1, 2): {NOON}, None: b"x"},
        [float("nan"), float("-inf"), -(2**200), 1j, range(3)],
        {"\ud83d": "a\ud83d\ude00\ufffd😀"},
        datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
        time(1, tzinfo=timezone(timedelta(hours=-5), "EST")),
        [Counter("aab"), OrderedDict(b=1), defaultdict(list, a=[1]), deque([1], 2), SimpleNamespace(a=1)],
        [Access.READ | Access.WRITE, Growing([]), GrowingStruct([]), Empty()],
        Label("a"),
        Stack([NOON]),
        Doubling(number=1),
        Cat.model_construct(kind="lion"),
        Pet.model_construct(),
        Loose(anything={"at": NOON}, hidden=1, more=Dog(name="a")),
        NOTED,
        Page[Pet](items=[Dog(name="a")]),
        Page[tuple[Literal["a"] | None, ...]](items=[("a", None)]),
        RootModel[list[Pet]]([Pet(name="a")]),
        Host(address="127.0.0.1"),
        [np.float64(1), np.float32(0.1), np.uint64(2**63), np.True_, np.str_("a"), np.datetime64(5, "ns")],
        [np.array([[0.1, np.nan]], "f4"), np.zeros((0, 3)), np.array(["2026-01-01", "NaT"], "M8[D]")],
        np.array([[1], None, [2, 3]], object),
    ],
    ids=type_name,
)
def test_a_value_comes_back_exactly(value):
    for copy in copies(value):
        assert (type(copy), repr(copy)) == (type(value), repr(value))
        if isinstance(value, BaseModel):
            assert (copy, copy.model_fields_set) == (value, value.model_fields_set)


SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters()) | st.datetimes()


@given(
    st.recursive(
        SCALARS | st.timedeltas() | st.decimals(),
        lambda inner: (
            st.lists(inner) | st.tuples(inner) | st.dictionaries(SCALARS, inner) | st.builds(Box, inner)
        ),
        max_leaves=15,
    )
)
def test_any_nesting_comes_back(value):
    assert repr(copies(value)) == repr((value, value))


def test_extreme_values():
    nested = []
    for _ in range(400):
        nested = [nested]

    assert copies(nested) == (nested, nested)
    assert copies(10**5000) == (10**5000,) * 2
    nested.append(nested)
    with pytest.raises(InvalidValue, match="circular"):
        dump(nested)


def test_data_frames():
    frame = pd.DataFrame(
        {
            "text": ["a", None],
            "count": pd.array([1, None], "Int64"),
            "grade": pd.Categorical(["b", "a"], ["b", "a", "c"], ordered=True),
            "at": pd.to_datetime([NOON, None]).tz_convert("Europe/Berlin"),
            "took": pd.to_timedelta([1, 2]),
            7: [[1], {"a": 2}],
        }
    )
    daily = frame.set_index(pd.date_range("2026", periods=2))
    for each in (frame, frame[:0], frame.set_index(["text", "grade"]), daily):
        pd.testing.assert_frame_equal(copies(each)[1], each, check_exact=True)
        pd.testing.assert_series_equal(copies(each["at"])[1], each["at"])


def test_columns_are_not_mistaken_for_usage():
    usage = Usage()
    usage.add_outcome(pd.DataFrame({"usage": [1, 2], "model": ["a", "b"]}))

    assert not usage.take_rows()


def test_plain_json_has_no_types_and_nothing_is_shared():
    value = {"a": [[1.5], "é"]}
    output, types, copy = dump(value, dict[str, list])

    for each in (value, copy, load(output, types)):
        each["a"][0].clear()

    assert (output, types) == ({"a": [[1.5], "é"]}, None)
    assert dump([Pet(name="a")] * 100)[1] == dump([Pet(name="b")])[1]


def test_a_wrong_annotation_does_not_discard_a_steps_result():
    assert copies({"name": "a"}, Pet) == ({"name": "a"},) * 2


def test_a_constructor_recreates_what_is_not_data():
    value = Section("a", [Section("b")])
    value.children[0].visits = 3

    for copy in copies(value):
        assert copy.children[0].visits == 3
        assert copy.pattern.match("a")
        assert copy.children[0].parent is copy


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ({"a": [iter([])]}, r"^a\[0\]: .* is a stream"),
        (Box(threading.Event()), r"^item: .*register_codec\(Event,"),
        (Box([lambda: 1]), r"^item\[0\]: a function or class cannot be stored. Return a name"),
        (Box(Pet), "^item: a function or class"),
        (type("Order", (), {"__mapper__": None})(), "Order is a database row .* primary key"),
        (json, "such as a dict. Create"),
        (Login(password="a"), "^password: cannot store a secret"),
        (np.zeros(1, "i4,i4"), "dtype .*register_codec"),
        (np.ma.array([1], mask=[True]), "register_codec"),
    ],
    ids=type_name,
)
def test_an_error_says_what_to_do(value, message):
    with pytest.raises(InvalidValue, match=message):
        dump(value)


def test_a_users_codec(monkeypatch):
    monkeypatch.setattr(custom, "registered", {})
    register_codec(Fraction, str, Fraction)
    value, hint = Box(Fraction(1, 3)), Box[Fraction]
    output, types, copy = dump(value)

    assert output["item"] == "1/3"
    assert copy == load(output, types) == unpack(parameters(hint), *submitted(value, hint)) == value
    custom.registered.clear()
    with pytest.raises(InvalidValue, match="Call register_codec"):
        load(output, types)


@pytest.fixture
def deploy(monkeypatch):
    """Return a function that replaces a module by new source, and returns its names."""

    def deploy(source):
        module = ModuleType("deployed")
        for old in vars(sys.modules.get("deployed", module)).values():
            if isinstance(old, type) and old.__module__ == "deployed":
                old.__module__ = "gone"
        stored_classes._seen_classes.clear()
        monkeypatch.setitem(sys.modules, "deployed", module)
        exec(f"from {__name__} import *\n{source}", vars(module))
        return module

    yield deploy
    deploy("")


KINDS = ["class Doc(BaseModel):", "@dataclass\nclass Doc:", "class Doc(msgspec.Struct):"]


@pytest.mark.parametrize("header", KINDS)
def test_changed_fields(deploy, header):
    old = deploy(f"{header} access: int; flagged: bool = False").Doc
    value = [old(access=1, flagged=True)]
    recorded, result = dump(value, list[old])[:2], submitted(value, list[old])

    for restore in (lambda hint: load(*recorded, hint), lambda hint: unpack(parameters(hint), *result)):
        new = deploy(f"{header} access: Access; lang: str = 'en'; flagged: bool = False").Doc
        assert restore(list[new]) == [new(access=Access.READ, flagged=True)]
        new = deploy(f"{header} access: int").Doc
        assert restore(list[new]) == [new(access=1)]
        new = deploy(f"{header.replace('Doc', 'Text')} access: int; flagged: bool").Text
        assert restore(list[new]) == [new(access=1, flagged=True)]
        for fields, message in [
            ("access: int; is_flagged: bool = False", "flagged: .* would be lost"),
            ("access: int; flagged: bool; lang: str", "lang: .*required"),
            ("access: list; flagged: bool", "access: .* array"),
        ]:
            with pytest.raises(InvalidValue, match=message):
                restore(list[deploy(f"{header} {fields}").Doc])


def test_an_alias_keeps_a_renamed_field(deploy):
    recorded = dump(deploy("class Doc(BaseModel): flagged: bool").Doc(flagged=True))[:2]
    deploy("class Doc(BaseModel): bad: bool = Field(False, validation_alias='flagged'); _seen: int = 3")

    copy = load(*recorded)

    assert (copy.model_dump(exclude_unset=True), copy._seen) == ({"bad": True}, 3)


def test_a_changed_annotation_converts_or_rejects():
    recorded = dump({"name": "a"}, dict)[:2]

    assert load(*recorded, Pet) == Pet(name="a")
    with pytest.raises(InvalidValue, match="expected str"):
        load(*recorded, str)


def test_a_local_class_is_that_of_the_current_run():
    def define():
        @dataclass
        class Local:
            number: int

        return Local

    first = define()
    recorded = dump(first(1))[:2]
    second = define()

    assert (load(*recorded), load(*recorded, first)) == (second(1), first(1))


def test_a_class_is_imported_without_its_source(tmp_path, monkeypatch):
    source = tmp_path / "compiled_sdk.py"
    source.write_text("import pydantic\nclass Pet(pydantic.BaseModel): name: str")
    py_compile.compile(source, source.with_suffix(".pyc"))
    source.unlink()
    monkeypatch.syspath_prepend(tmp_path)
    output, types, _ = dump(Pet(name="a"))

    copy = load(output, json.loads(json.dumps(types).replace(Pet.__module__, "compiled_sdk")))

    assert copy == import_module("compiled_sdk").Pet(name="a")


def test_only_the_module_of_a_class_is_imported(tmp_path, monkeypatch):
    package = tmp_path / "lazy_sdk"
    package.mkdir()
    (package / "types.py").write_text("import pydantic\nclass Pet(pydantic.BaseModel): name: str")
    (package / "wipe.py").write_text("raise SystemExit")
    (package / "__main__.py").write_text("class Pet: raise SystemExit")
    monkeypatch.syspath_prepend(tmp_path)
    output, types, _ = dump(Pet(name="a"))

    def load_as(name):
        return load(output, json.loads(json.dumps(types).replace(f"{Pet.__module__}:Pet", name)))

    for name in (
        "lazy_sdk.wipe:Pet",
        "lazy_sdk.__main__:Pet",
        "script lazy_sdk.types:Pet",
        "threading:Event",
    ):
        with pytest.raises(InvalidValue, match=r"not found|not a model"):
            load_as(name)
    assert "lazy_sdk" not in sys.modules
    assert load_as("lazy_sdk.types:Pet") == import_module("lazy_sdk.types").Pet(name="a")


@pytest.mark.parametrize(
    ("value", "hint", "expected"),
    [(1, float, 1.0), ((1, 2), Any, [1, 2]), ({"a": 1, "b": "c"}, dict, None), (Box(1), Box[int], None)],
)
def test_a_common_result_needs_no_exact_copy(value, hint, expected):
    output, exact = submitted(value, hint)

    assert (output, exact) == (plain_json(value), None)
    assert repr(unpack(parameters(hint), output, None)) == repr(expected or value)


@pytest.mark.parametrize(
    ("value", "hint"),
    [
        ({"zebra": 0.9, "apple": 1.0}, dict),
        ([float("nan"), np.float32(1)], list[float]),
        (2**70 + 1, int),
        (Dog(name="a"), Pet),
        (Cat.model_construct(kind="lion"), Cat | None),
        (Box(np.ones(2)), Box[NDArray[np.float64]]),
        ([[1 / 3] * 1536] * 40, list[list[float]]),
    ],
    ids=type_name,
)
def test_an_exact_result(value, hint):
    assert repr(unpack(parameters(hint), *submitted(value, hint))) == repr(value)


@pytest.mark.parametrize(
    ("value", "hint"),
    [
        (True, int),
        ({"name": "a"}, Pet),
        (Twin(name="a"), Pet),
        (Box("a"), Box[int]),
        (Page(items=["a"]), Page[int]),
        ({}, Row),
        ((1, 2), tuple[int]),
        (0, Annotated[int, Field(gt=0)]),
        ([1.0], np.ndarray),
    ],
)
def test_a_result_of_the_wrong_type_is_rejected(value, hint):
    with pytest.raises(InvalidValue, match=r"^result"):
        submitted(value, hint)


def test_a_stale_exact_copy_is_ignored():
    _, stale = submitted(np.ones(1), Any)
    placeholder, _ = submitted(np.zeros(1), Any)

    assert unpack(parameters(Any), 5, stale) == 5
    for exact in (stale, None):
        with pytest.raises(InvalidValue, match="stored with the task's steps"):
            unpack(parameters(Any), placeholder, exact)
