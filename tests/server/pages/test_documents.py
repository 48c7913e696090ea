"""Inputs and answers are shown as readable text."""

import json

import pytest
from msgspec import Raw

import tessera
from tessera.core.limits import SHOWN_CHARS_MAX
from tessera.server.pages.user_text import document, reading
from tests.server.pages.retried_tasks import finish_next


def parts(value):
    shown = reading(Raw(json.dumps(value)), is_whole=False)
    return [(part.name, part.content) for part in shown.parts]


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ('Say "שלום"', [(None, 'Say "שלום"')]),
        ("", [(None, '""')]),
        ("a\r\n\x1b[31mb\x1b[0m\x07", [(None, "a\nb\ufffd")]),
        ('print("a\\nb")\n', [(None, 'print("a\\nb")\n')]),
        ({"answer": "a\nb", "sure": True}, [("answer", "a\nb"), ("sure", "true")]),
        ({"path": "C:\\new", "n": 1}, [(None, '{\n  "path": "C:\\\\new",\n  "n": 1\n}')]),
        (["a\nb"], [(None, '[\n  """\n    a\n    b\n  """\n]')]),
    ],
)
def test_text_is_shown_as_text(value, expected):
    assert parts(value) == expected


@pytest.mark.parametrize(
    "value",
    [
        {"answer": "a\nb", "password": "hunter2-9x7"},
        {"private_key": "first-line-1\nhunter2-9x7"},
        [{"log": 'a\npassword="hunter2-9x7"'}],
        "a\npassword=hunter2-9x7",
    ],
)
def test_secrets_stay_hidden(value):
    assert "hunter2" not in str(parts(value)) + document(json.dumps(value), redacted=True)


LONG = "line\n" * (SHOWN_CHARS_MAX // 4) + "The end"


@pytest.mark.parametrize("output", [LONG, {"answer": LONG}], ids=["text", "object"])
def test_a_long_answer_can_be_read_whole(service, queue, ui_client, output):
    task_id = service.enqueue(queue)
    with tessera.open(service.store) as store:
        finish_next(store, queue, output)
    ui = ui_client(service.admin)
    page = ui.get(f"/admin/tasks/{task_id}")
    assert "\\n" not in page.text
    (link,) = (each["href"] for each in page.named("a") if "whole" in each["href"])
    assert LONG in ui.get(link).text
