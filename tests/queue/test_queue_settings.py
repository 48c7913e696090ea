"""Every setting that `DefineQueue` declares is stored, offered as an option, and exported."""

import json
from contextlib import closing

import pytest
from click.testing import CliRunner
from msgspec import inspect

import tessera
from generators.fields import Field, fields_of
from tessera.cli.main import main
from tessera.models import DefineQueue, QueueConfig
from tessera.queue.state import queue_settings
from tests.support.raw_sql import open_sqlite

SETTINGS = {name: field for name, field in fields_of(DefineQueue).items() if name != "name"}


def other_value(field: Field) -> object:
    """Return a valid value that is not the default."""
    match field.type:
        case inspect.BoolType():
            values = (True, False)
        case inspect.IntType() | inspect.FloatType():
            values = (field.type.le, field.type.ge, 1)
        case inspect.LiteralType():
            values = field.type.values
        case _:
            values = ("other",)
    return next(value for value in values if value not in (None, field.default))


def test_every_setting_is_declared_completely():
    assert queue_settings.defaults().keys() == SETTINGS.keys(), "annotate the field with `Initial`"
    assert set(QueueConfig.__struct_fields__) == {"name", "pinned", *SETTINGS}, (
        "add the field to `QueueConfig`"
    )


@pytest.mark.costly
@pytest.mark.parametrize("name", SETTINGS)
def test_a_setting_is_stored_exported_and_reset(name, tmp_path):
    value = other_value(SETTINGS[name])
    flag = ("--no-" if value is False else "--") + name.replace("_", "-")
    option = flag if isinstance(value, bool) else f"{flag}={value}"

    result = CliRunner().invoke(main, ["queues", "define", "q", option, "--store", str(tmp_path / "a.db")])

    assert result.exit_code == 0, result.output
    if name in queue_settings.JSON_SETTINGS:
        assert f"{name.replace('_', ' ')} {value}" in result.output
    with tessera.open(tmp_path / "a.db") as source, tessera.open(tmp_path / "b.db") as target:
        unchanged = source.define_queue("q")
        assert getattr(unchanged, name) == value
        target.import_lines(source.export())
        assert target.queues() == [unchanged]

        source.define_queue("q", **{name: queue_settings.defaults()[name]})
        assert getattr(source.queues()[0], name) == getattr(source.define_queue("new"), name)


def test_a_later_releases_setting_is_kept(tmp_path):
    path = tmp_path / "store.db"
    with tessera.open(path) as store:
        store.define_queue("q", turns_by="tenant")
    with closing(open_sqlite(path)) as file:
        file.execute("update queue_settings set settings = json_set(settings, '$.later', 1)")

    with tessera.open(path) as store:
        store.define_queue("q", turns_by=None)

    with closing(open_sqlite(path)) as file:
        assert json.loads(file.execute("select settings from queue_settings").get) == {"later": 1}
