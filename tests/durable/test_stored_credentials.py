"""The application's values come back whatever they are called, and the keys of SDKs are not stored."""

import os
import sys
from dataclasses import dataclass, make_dataclass
from importlib import import_module

import httpx
import pytest
from pydantic import BaseModel, PrivateAttr, SecretStr

from tessera.durable import App
from tessera.durable.stored import credentials
from tessera.durable.stored.codec import dump
from tessera.durable.stored.exception_parts import NotRecorded
from tests.durable.round_trips import copies, replayed

pytestmark = pytest.mark.external


NAMES = ["cursor", "next_token", "token", "secret", "session_token", "api_key"]
SDK = """
import dataclasses, threading, pydantic

class Response(pydantic.BaseModel):
    _lock = pydantic.PrivateAttr(default_factory=threading.Lock)
    _api_key: str = ""
    _settings: dict = {}

@dataclasses.dataclass
class Config:
    api_key: str

def declare(app):
    app.task(lambda: None, name="job")
"""


@dataclass
class Page:
    content: object = None


class Expired(Exception):
    pass


@pytest.fixture
def sdk(tmp_path, monkeypatch):
    (tmp_path / "some_sdk-1.dist-info").mkdir()
    (tmp_path / "some_sdk.py").write_text(SDK)
    monkeypatch.syspath_prepend(tmp_path)
    yield import_module("some_sdk")
    del sys.modules["some_sdk"]
    credentials.task_packages.discard("some_sdk")


@pytest.mark.parametrize("name", NAMES)
def test_own_private_attributes_come_back_under_any_name(name):
    model = type("Model", (BaseModel,), {f"_{name}": PrivateAttr(""), "__module__": __name__})
    nested = make_dataclass("Nested", [name])
    for kind in (Page, model):
        for item in ("a", ({name: "a"},), nested("a"), f"http://localhost/?{name}=a"):
            setattr(value := kind(), f"_{name}", item)

            assert [getattr(copy, f"_{name}") for copy in copies(value, kind)] == [item, item]


@pytest.mark.parametrize("name", NAMES)
def test_own_exceptions_come_back_under_any_name(name):
    error = Expired({name: "a"})
    vars(error).update({name: "a", "headers": {name: "a"}})

    copy = replayed(replayed(error))

    assert (vars(copy), copy.args) == (vars(error), error.args)


def test_a_key_that_the_constructor_loads_is_not_stored(monkeypatch):
    @dataclass
    class Account:
        def __post_init__(self):
            self._api_key, self._token = os.environ["SOME_KEY"], "first"

    monkeypatch.setenv("SOME_KEY", "hunter2")
    value = Account()
    value._token = "second"

    assert "hunter2" not in repr(dump(value)[:2])
    assert [vars(copy) for copy in copies(value)] == [vars(value)] * 2


def test_private_credentials_of_a_library_are_not_stored(sdk):
    class Derived(sdk.Response):
        pass

    for value in (sdk.Response(), Derived()):
        value._api_key = "hunter2"
        value._settings = {
            "Authorization": "hunter2",
            "url": "http://localhost/?key=hunter2",
            "max_tokens": 5,
        }

        assert "hunter2" not in repr(dump(value)[:2])
        for copy in copies(value):
            assert copy._settings == {"url": "http://localhost/?key=redacted", "max_tokens": 5}
            assert not copy._lock.locked()
            assert not hasattr(copy, "_api_key")


def test_library_objects_and_secrets_in_own_values_stay_redacted(sdk):
    config = sdk.Config("hunter2")
    holder = make_dataclass("Holder", [("config", sdk.Config)])(config)
    for item in (config, holder, httpx.Headers({"X-Api-Key": "hunter2"}), SecretStr("hunter2")):
        value, error = Page(), Expired()
        value._hidden = error.hidden = item

        assert "hunter2" not in repr(dump(value)[:2])
        replayed(error)


def test_a_bearer_token_in_an_own_exception_is_not_stored():
    error = Expired()
    error.sent = {"Own": "Bearer hunter2"}

    with pytest.raises(NotRecorded):
        getattr(replayed(error), "sent", None)


def test_an_installed_package_that_declares_tasks_is_the_application(sdk):
    sdk.declare(App("unused.db"))
    value = sdk.Response()
    value._api_key = "a"

    assert [copy._api_key for copy in copies(value)] == ["a", "a"]
