"""Types and values that must come back from JSON unchanged."""

from __future__ import annotations

from collections import namedtuple
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, NotRequired, TypedDict, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
from pydantic import BaseModel, ConfigDict, Field, SecretStr, computed_field, field_validator

T = TypeVar("T")
UserId = NewType("UserId", int)
NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)
Untyped = namedtuple("Untyped", "first second")


class Colour(Enum):
    RED = 1


class Size(StrEnum):
    BIG = "big"


class Pet(BaseModel):
    name: str


class Dog(Pet):
    tricks: int = 0


class Twin(BaseModel):
    name: str


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"


class Cow(BaseModel):
    kind: Literal["cow"] = "cow"


class Owner(BaseModel):
    model_config = ConfigDict(strict=True)
    full_name: str = Field(alias="fullName")
    born: date = Field(serialization_alias="birthday")
    pet: Pet | None = None
    favourite: Annotated[Cat | Cow, Field(discriminator="kind")] = Cat()
    savings: Decimal = Decimal(0)
    friends: list[Owner] = []

    @computed_field
    def initial(self) -> str:
        return self.full_name[0]


class Doubling(BaseModel):
    number: int

    @field_validator("number")
    @classmethod
    def double(cls, number: int) -> int:
        return number * 2


class Login(BaseModel):
    password: SecretStr


class Loose(BaseModel):
    model_config = ConfigDict(extra="allow")
    anything: Any = None
    hidden: int = Field(0, exclude=True)
    _note: str = ""


class Page(BaseModel, Generic[T]):
    items: list[T]


@pydantic.dataclasses.dataclass
class Checked:
    count: pydantic.PositiveInt


@dataclass
class Box(Generic[T]):
    item: T
    others: list[T] = field(default_factory=list)


@dataclass
class PetBox(Box[Pet]):
    label: str = field(init=False, default="")


@dataclass(frozen=True)
class Tree:
    children: tuple[Tree, ...] = ()


class Point(NamedTuple):
    x: float
    when: date | None = None


class Row(TypedDict):
    pet: Pet
    note: NotRequired[str]


class Wire(msgspec.Struct, tag=True, rename="camel"):
    my_pet: Pet
    maybe: int | msgspec.UnsetType = msgspec.UNSET


class Packed(msgspec.Struct, tag=True, array_like=True):
    data: bytes


OWNER = Owner(fullName="Owner", born=date(2000, 1, 1), pet=Pet(name="a"), favourite=Cow())
LABELLED = PetBox(Pet(name="a"))
LABELLED.label = "set later"
NOTED = Loose()
NOTED._note = "private"


FAITHFUL = [
    (None, None),
    (2**70, int),
    (7, UserId),
    ([NOON, NOON.astimezone(ZoneInfo("Europe/Berlin"))], list[datetime]),
    ((timedelta(seconds=1.5), UUID(int=5), Decimal("1.10")), tuple[timedelta, UUID, Decimal]),
    ({"a": b"\xff\0"}, Mapping[str, bytes]),
    ({1: Colour.RED}, dict[int, Colour]),
    ({Colour.RED: Path("a/b")}, dict[Colour, Path]),
    ({Size.BIG}, set[Size]),
    ((), tuple[()]),
    (True, Literal[True, "no"]),
    ([1], Annotated[list[int], msgspec.Meta(min_length=1)]),
    (3, Annotated[int, Field(gt=0, alias="other")]),
    (pydantic.HttpUrl("https://example.com/a"), pydantic.HttpUrl),
    (OWNER.model_copy(update={"friends": [OWNER]}), Owner),
    ([Pet(name="a"), Dog(name="b"), None], Sequence[Pet | Dog | None]),
    ([Cow(), Cat()], list[Cat | Cow]),
    (Loose(anything=[1], extra="kept"), Loose),
    (Page[Pet](items=[Pet(name="a")]), Page[Pet]),
    (Checked(1), Checked),
    (LABELLED, PetBox),
    (Tree((Tree(), Tree((Tree(),)))), Tree),
    (Point(1.5, date(2026, 1, 1)), Point),
    (Untyped(1, "b"), Untyped),
    ({"pet": Pet(name="a")}, Row),
    ([Wire(Pet(name="a")), Packed(b"x")], list[Wire | Packed]),
    ({"at": NOON, "text": NOON.isoformat()}, Any),
]
