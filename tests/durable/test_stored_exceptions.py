"""A rebuilt exception leads its handler down the same path, or reports what is missing."""

import gzip
import json
import subprocess
import threading
import traceback
import urllib.error
from dataclasses import dataclass
from datetime import date

import httpx
import pydantic
import pytest

from tessera.durable import App, is_rate_limit
from tessera.durable.costs.rate_limits import release_for
from tessera.durable.stored.exception_parts import NotRecorded
from tessera.durable.stored.exceptions import rebuild_error
from tests.durable.round_trips import replayed


@dataclass(frozen=True)
class Declined(Exception):
    details: object


def raised(function, *args):
    try:
        function(*args)
    except Exception as error:
        return error


@pytest.mark.parametrize(
    ("error", "names"),
    [
        (Declined({"on": date(2026, 1, 1), "why": "a\n" * 999}), "details args"),
        (KeyError(("a", 1)), "args"),
        (FileNotFoundError(2, "missing", "a"), "errno filename args"),
        (subprocess.CalledProcessError(1, ["ls"], b"\xff"), "cmd stdout"),
        (raised(b"\xff".decode), "object start reason"),
        (raised(json.loads, "{\n"), "doc pos"),
        (urllib.error.URLError(TimeoutError("slow")), "reason"),
        (ExceptionGroup("several", [KeyError("a")]), "message exceptions"),
    ],
)
def test_data_attributes(error, names):
    copy = replayed(error)

    assert (type(copy), str(copy)) == (type(error), str(error))
    for name in names.split():
        assert repr(getattr(copy, name)) == repr(getattr(error, name))


def test_an_http_error_as_a_cause():
    request = httpx.Request(
        "POST", "http://me:hunter2@localhost/a?api_key=hunter2", headers={"Own": "hunter2"}
    )
    headers = {"Retry-After": "7", "Set-Cookie": "hunter2", "Content-Encoding": "gzip"}
    response = httpx.Response(503, headers=headers, content=gzip.compress('["é"]'.encode()), request=request)
    error = RuntimeError("failed")
    error.__cause__ = raised(response.raise_for_status)
    error.__cause__.__cause__ = error

    copy = replayed(replayed(error)).__cause__

    assert str(copy) == str(error.__cause__)
    assert (copy.response.status_code, copy.response.json()) == (503, ["é"])
    assert (copy.response.headers["retry-after"], copy.request.url.path) == ("7", "/a")
    with pytest.raises(NotRecorded, match=r"Request\.headers"):
        copy.request.headers.get("Own")
    assert "Set-Cookie" in copy.response.headers
    with pytest.raises(NotRecorded, match="header Set-Cookie was not recorded"):
        copy.response.headers.get("Set-Cookie")


def test_a_missing_attribute_is_not_hidden_by_a_default():
    error = ValueError(threading.Lock())
    error.client, error.api_key = threading.Lock(), "hunter2"
    error.settings, error.body = {"password": "hunter2"}, {"password": "is too short"}

    copy = replayed(replayed(error))

    assert traceback.format_exception(copy) == traceback.format_exception(error)
    assert copy.body == error.body
    assert not hasattr(copy, "other")
    for name in ("client", "api_key", "settings"):
        with pytest.raises(NotRecorded, match=f"ValueError.{name} was not recorded"):
            getattr(copy, name, None)


def test_a_validation_error():
    error = raised(pydantic.TypeAdapter(list[int]).validate_python, ["a"])

    assert replayed(replayed(error)).errors() == error.errors()


def test_a_description_by_an_earlier_release():
    classes = [["removed", "Busy"], ["builtins", "OSError"]]
    attributes = {"errno": 5, "status": 429}

    copy = rebuild_error(dict(classes=classes, text="busy", args=None, attributes=attributes, members=[]))

    assert (str(copy), copy.errno, copy.status) == ("busy", 5, 429)
    assert is_rate_limit(copy)


def test_a_function_decides_what_pauses(tmp_path):
    limit = App(tmp_path / "a.db").limit("provider", pause_on=lambda error: error.details == "busy")
    errors = (Declined("busy"), Declined("no"), KeyError())

    assert [release_for(error, [limit], (), 0) is not None for error in errors] == [True, False, False]
