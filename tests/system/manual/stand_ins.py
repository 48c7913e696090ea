"""The names that the manual's fragments use without defining them. This text precedes each fragment."""

# ruff: noqa: F401
import time
from dataclasses import dataclass
from fractions import Fraction
from types import SimpleNamespace

from openai import OpenAI
from pydantic import BaseModel

import tessera
from tessera import TaskContext
from tessera.durable import register_codec

app = tessera.App()
model, prompt, draft, ticket, job_id, file_id = "gpt-4o", "hello", "text", "help", 1, 2
effects = []


@dataclass
class Row:
    id: int


class Person(BaseModel):
    name: str


class Bot:
    def __init__(self):
        self.history = []

    def say(self, text):
        self.history.append(text)
        return " ".join(self.history)


class Money(Fraction):
    @classmethod
    def parse(cls, text):
        return cls(text)


class Prediction(SimpleNamespace):
    def toDict(self):  # noqa: N802 - DSPy's name
        return vars(self)


class Agent:
    name = "writer"


dspy, AGENTS = SimpleNamespace(Prediction=Prediction), {"writer": Agent()}
order, rows = Row(7), [Row(1), Row(2), Row(3)]


def pending_rows():
    return [row for row in rows if row not in effects]


def make_objects():
    return [Money(1), Prediction(a=1), Agent()]


def act(value):
    effects.append(value)
    return f"<{value}>"


analyse = ask_model = charge = delete = mark_failed = moderate = owner_of = act
post = proofread = publish = save = summarise = write = act
