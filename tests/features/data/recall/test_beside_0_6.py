"""The search index while a process of version 0.6 keeps using it."""

import os
import subprocess
import sys

import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.maintenance.commands import upgrade_store
from tessera.features.data.recall import backfill
from tests.features.data.recall.scenes import fail, keys, warned
from tests.support.last_release import released_source

pytestmark = pytest.mark.external

EVALUATE = """
import sys, tessera
with tessera.open(sys.argv[1]) as store:
    for line in sys.stdin:
        print(repr(eval(line)), flush=True)
"""


@pytest.fixture(params=["sqlite", "postgres"])
def url(request, tmp_path):
    return (
        str(tmp_path / "store.db")
        if request.param == "sqlite"
        else request.getfixturevalue("dsn") + "&schema=old"
    )


@pytest.fixture
def old(url):
    """Evaluates an expression in a running process of version 0.6, which has created the store."""
    environment = os.environ | {"PYTHONPATH": str(released_source("03a7432c"))}
    pipes = dict(stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    with subprocess.Popen([sys.executable, "-c", EVALUATE, url], env=environment, **pipes) as process:

        def evaluate(expression):
            print(expression, file=process.stdin, flush=True)
            result = process.stdout.readline()
            assert result
            return result

        evaluate("store.put_record('notes', 'before', 'getUserProfile makes a thumbnail')")
        yield evaluate


def test_both_versions_find_and_erase_what_the_other_wrote(url, old):
    old("store.put_object('nouns', 'log', b'fine\\n' * 9000 + b'segfault')")
    with tessera.open(url) as store:
        assert keys(store, "thumbnails") == keys(store, "getUserProfile") == ["before"]
        store.reap()
        assert keys(store, "segfault") == ["log"]

        old("store.put_record('notes', 'later', 'setUserProfile')")
        store.reap()
        assert sorted(keys(store, "user profile")) == ["before", "later"]

        store.put_record("notes", "new", {"text": "see src/billing.py"})
        fail(store, "t", {"title": "Rebuild the atlas"}, "No space left")
        assert "summary='text: see src/billing.py'" in old("store.search_nouns('src/billing.py')")
        assert "score=1.0" in old("store.match_reflex('no space left')")
        old("store.erase_records('notes', key='new')")
        old("store.erase_tasks(task_ids=['t'])")
        assert keys(store, "billing") == warned(store, "Rebuild the atlas") == []
        assert store.verify().ok


def test_upgrading_the_store_finishes_the_index(url, old):
    old("store.define_queue('q', max_attempts=1)")
    old("store.enqueue(queue='q', kind='send_invoice', brief={'customer': 'acme'}, task_id='t')")
    old("store.submit('t', store.claim('q', 'w').fencing_token, None, 't', ok=False, error='OOMKilled')")
    with tessera.open(url) as store:
        assert warned(store, "send_invoice acme") == ["t"]
        assert CliRunner().invoke(upgrade_store, ["--store", url]).exit_code == 0
        assert warned(store, "oom") == ["t"]


@pytest.mark.parametrize("url", ["postgres"], indirect=True)
@pytest.mark.parametrize(
    "change", ["put_record('notes', 'before', 'new', 1)", "erase_records('notes', key='before')"]
)
def test_rebuilding_does_not_undo_a_concurrent_change(url, old, change, monkeypatch):
    prepare = backfill._prepare

    def overtaken(tx, pending):
        monkeypatch.setattr(backfill, "_prepare", prepare)
        write = prepare(tx, pending)
        old(f"store.{change}")
        return write

    monkeypatch.setattr(backfill, "_prepare", overtaken)
    with tessera.open(url) as store:
        store.reap()
        assert keys(store, "thumbnail") == []
        assert store.verify().ok
