"""A search covers what earlier releases have stored, and what they write and erase beside this version."""

import os
import subprocess
import sys

import pytest

import tessera
from tests.mcp.store_urls import url  # noqa: F401
from tests.search.scene import index, indexed, refs, unindexed
from tests.support.last_release import released_source
from tests.system.released.fixtures import VERSIONS, load_dump

pytestmark = [pytest.mark.empty_database, pytest.mark.costly]
RELEASE = "993a5b6ec"  # 0.8.0
NODE = """
import sys, tessera

def finish(task_id, output):
    store.enqueue(queue="q", kind="k", brief={}, task_id=task_id)
    store.submit(task_id, store.claim("q", "w").fencing_token, output, task_id)

with tessera.open(sys.argv[1]) as store:
    store.define_queue("q")
    for line in sys.stdin:
        print(repr(eval(line)), flush=True)
"""


@pytest.fixture
def old_node(url):  # noqa: F811
    """A function that evaluates an expression in a running process of the release, and returns its `repr`."""
    command = [sys.executable, "-P", "-c", NODE, str(url)]
    environment = os.environ | {"PYTHONPATH": str(released_source(RELEASE))}
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as node:

        def evaluate(expression):
            print(expression, file=node.stdin, flush=True)
            return node.stdout.readline().strip() or pytest.fail(f"the node has failed in {expression}")

        yield evaluate


def test_an_older_node_writes_and_erases_beside_the_index(old_node, url):  # noqa: F811
    old_node("finish('before', 'wombat')")
    with tessera.open(url) as store:
        index(store)
        old_node("finish('after', 'wombat'), store.note('bilby', task_id='after')")
        old_node("store.publish_feed('f', 'wombat')")
        assert sorted(refs(store, "wombat")) == ["after", "before", "f/1"]
        index(store)
        assert old_node("len(store.search('wombat').hits)") == "3"

        old_node("store.erase_tasks(['before', 'after'])")
        assert (indexed(store, "wombat"), indexed(store, "bilby")) == (1, 0)
        assert store.verify().findings == []


@pytest.mark.parametrize(
    ("released", "kind"),
    [(version, "store") for version in VERSIONS]
    + [(version, "postgres") for version in VERSIONS if version != "b0bfd7b"],  # which has no dump
    indirect=["released"],
)
def test_stored_results_are_found_and_indexed(released, kind, request):
    location = released / "tessera.db"
    if kind == "postgres":
        location = load_dump(released / "tessera.sql", request.getfixturevalue("dsn"))
    with tessera.open(location) as store:
        query = str(store.results("done")[-1].output)
        before = refs(store, query, limit=100)
        index(store)

        assert "done" in before
        assert (refs(store, query, limit=100), unindexed(store)) == (before, 0)
        assert store.verify().findings == []
