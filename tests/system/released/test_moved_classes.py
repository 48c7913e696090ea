"""A history names classes by the module paths of the release that wrote it."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name

import pytest

import tessera
from tessera.durable.stored import classes, exceptions
from tessera.durable.stored.classes import area_of, current_module
from tessera.errors import InvalidValue
from tests.support.last_release import ROOT, released_source

pytestmark = pytest.mark.usefixtures("new_interpreters")


PROGRAM = """
import pkgutil, sys
import tessera

app, is_old = tessera.App("store.db"), sys.argv[1] == "old"

def not_delivered():
    return pkgutil.resolve_name(f"{sys.argv[2]}:NotDelivered")

def read():
    assert is_old, "a recorded step ran again"
    return tessera.models.QueueCounts(done=7)

def fail():
    assert is_old, "a recorded step ran again"
    raise not_delivered()("no route")

@app.task(retries=0)
def report(context: tessera.SyncTaskContext) -> list:
    counts = context.step("read", read)
    context.step("use", lambda given: given.done if is_old else 1 / 0, counts)
    try:
        context.step("fail", fail)
    except Exception as error:
        raised = type(error)
    context.receive(str)
    return [counts == tessera.models.QueueCounts(done=7), raised is not_delivered()]

handle = report.options(task_id="t").enqueue() if is_old else report.handle("t")
if not is_old:
    handle.send("continue")
app.work(once=True)
if not is_old:
    print(handle.result(timeout=0))
"""


# Prints each public class, and each class that their fields or exceptions' bases lead to, with the way to it.
SURVEY = """
import importlib, json, sys, typing

def mentioned(hint):
    yield typing.get_origin(hint) or hint
    for part in typing.get_args(hint):
        yield from mentioned(part)

def neighbours(kind):
    if issubclass(kind, BaseException):
        return [("bases", base) for base in kind.__mro__]
    if not any(hasattr(kind, each) for each in ("__struct_fields__", "__dataclass_fields__", "_fields")):
        return []
    return [(field, each) for field, hint in typing.get_type_hints(kind).items() for each in mentioned(hint)]

ways = []
for name in sys.argv[1:]:
    module = importlib.import_module(name)
    ways += [(f"{name}:{each}", getattr(module, each), ()) for each in module.__all__]
found = {}
for way, kind, outer in ways:
    if isinstance(kind, type) and kind.__module__.startswith("tessera.") and kind not in outer:
        found[way] = [kind.__module__, kind.__qualname__]
        for field, each in neighbours(kind):
            ways.append((f"{way} {field}:{getattr(each, '__name__', '')}", each, (*outer, kind)))
print(json.dumps(found))
"""
SOURCE = Path(tessera.__file__).parents[1]
PUBLIC_MODULES = re.findall(
    r"^\| `(tessera[\w.]*)` \|", (ROOT / "docs/reference/compatibility.md").read_text(), re.MULTILINE
)


def definitions(source: Path) -> list[tuple[str, str]]:
    """Return the module and the name of each class in a source tree."""
    return [
        (".".join(path.relative_to(source).with_suffix("").parts).removesuffix(".__init__"), name)
        for path in source.rglob("*.py")
        for name in re.findall(r"^class (\w+)", path.read_text(), re.MULTILINE)
    ]


def survey(source: Path) -> dict[str, list[str]]:
    command = [sys.executable, "-c", SURVEY, *PUBLIC_MODULES]
    environment = os.environ | {"PYTHONPATH": str(source)}
    run = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stderr
    return json.loads(run.stdout)


@pytest.fixture(scope="module")
def present():
    return survey(SOURCE)


@pytest.fixture(scope="module", params=["ce57eb98", "0781d31c", "03a7432c", "6074eea0", "993a5b6ec"])
def source(request):
    return released_source(request.param)


@pytest.mark.costly
def test_a_history_with_moved_classes_is_replayed(source, tmp_path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    for version, root in (("old", source), ("new", SOURCE)):
        (module,) = [module for module, name in definitions(root) if name == "NotDelivered"]
        command = [sys.executable, "program.py", version, module]
        environment = os.environ | {"PYTHONPATH": str(root)}
        run = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        assert run.returncode == 0, run.stderr
    assert run.stdout == "[True, True]\n"


@pytest.mark.costly
def test_every_public_class_and_every_class_in_its_fields_is_found(source, present) -> None:
    released = survey(source)

    assert len(released) > 300
    assert released.keys() - present.keys() == set()
    for way, (module, name) in released.items():
        counterpart = resolve_name(":".join(present[way]))
        assert classes.find(f"{module}:{name}") is counterpart, way
        if issubclass(counterpart, Exception):
            found = list(exceptions._candidates([[module, name]]))
            assert counterpart in found, way
            assert all(issubclass(each, counterpart) for each in found), way  # a run may add a subclass


def test_no_internal_class_has_the_name_of_a_public_class_of_its_area() -> None:
    """A history that names the internal class would be replayed with the public one."""
    for module, name in definitions(SOURCE):
        if (area := area_of(module)) and name in import_module(area).__all__:
            assert current_module(module, name) == module, name


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        ("tessera.worker.gone:Park", "tessera.worker:Park"),
        ("tessera.gone.models:Park", "tessera.models:Park"),
        ("tessera.durable.gone:Check", "tessera.durable:Check"),
        ("tessera.gone.models:Check", "tessera.models:Check"),
        ("tessera.wake.gone:Unavailable", "tessera.wake:Unavailable"),
        ("tessera.core.errors:Unavailable", "tessera.errors:Unavailable"),
    ],
)
def test_classes_of_the_same_name_are_kept_apart(stored, expected) -> None:
    assert classes.find(stored) is resolve_name(expected)


def test_a_namesake_that_the_stored_module_imports_is_not_taken(monkeypatch) -> None:
    module = import_module("tessera.worker.worker")
    monkeypatch.setattr(module, "Split", resolve_name("tessera.models:Split"), raising=False)
    monkeypatch.setattr(module, "Receipt", resolve_name("tessera.models:Receipt"), raising=False)

    assert classes.find("tessera.worker.worker:Split") is resolve_name("tessera.worker:Split")
    with pytest.raises(InvalidValue, match="was not found"):
        classes.find("tessera.worker.worker:Receipt")


def test_an_ambiguous_exception_is_replayed_as_its_base_class() -> None:
    assert len([module for module, name in definitions(SOURCE) if name == "Busy" and not area_of(module)]) > 1
    names = [["tessera.gone", "Busy"], ["tessera.core.errors", "Unavailable"]]

    error = exceptions.rebuild_error({"classes": names, "text": "busy", "args": None, "attributes": {}})

    assert type(error).__name__ == "Unavailable"
