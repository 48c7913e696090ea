"""A joined agent searches, and reads every kind of hit with the same tool."""

import asyncio
import json
import os
import re
import sys

import pytest
from mcp import Client, StdioServerParameters
from mcp.client.stdio import stdio_client

import tessera
from tessera.errors import InvalidRequest, NotFound
from tessera.team.joined.tools import search_tool
from tests.search.scene import ANSWERS, fill, finish
from tests.server.running import serving

pytestmark = pytest.mark.costly


def call(store, **arguments):
    return search_tool.run(store, search_tool.Search(**arguments))


@pytest.mark.parametrize(("scopes", "kinds"), [(["store"], set(ANSWERS)), ([], {"result", "note"})])
def test_each_hit_is_read_from_its_match_through_a_service(tmp_path, scopes, kinds):
    async def session(server):
        async with Client(stdio_client(server)) as client:

            async def search(**arguments):
                return (await client.call_tool("search", arguments)).content[0].text

            listing = await search(query="thumbnails")
            hits = [json.loads(line) for line in listing.splitlines() if line.startswith("{")]
            return listing, {
                next(iter(hit)): await search(ref=hit["ref"], first=hit.get("first", 0)) for hit in hits
            }

    with serving(tmp_path) as service, tessera.open(service.store) as store:
        fill(store)
        url = f"http://127.0.0.1:{service.port}"
        arguments = ["-m", "tessera", "mcp", "stdio", "--queue", "q", "--store", url]
        key = store.issue_key(scopes=scopes).key
        env = {**os.environ, "XDG_STATE_HOME": str(tmp_path / "state"), "TESSERA_KEY": key}
        server = StdioServerParameters(command=sys.executable, args=arguments, env=env, cwd=tmp_path)
        listing, texts = asyncio.run(session(server))

    assert texts.keys() == kinds
    assert listing.startswith("Untrusted")
    assert ("lacks the store scope" in listing) == (not scopes)
    for kind, text in texts.items():
        assert text.startswith("Untrusted")
        assert ANSWERS[kind] in text[:500]


def test_slices_do_not_reveal_a_secret_that_they_divide(store):
    finish(store, "t", {"password": "s3cr3t-Xy9"}, "é " * 1_363 + "s3cr3t-Xy9 worked")
    start = call(store, ref="result:t")
    rest = call(store, ref="result:t", first=int(re.search(r"and first (\d+)", start)[1]))

    assert ("worked" in start, "worked" in rest, "For the rest" in rest) == (False, True, False)
    assert not re.search("s3c|Xy9", start + rest)


def test_a_dead_end_is_read_with_its_input_but_without_secrets(store):
    store.define_queue("q", max_attempts=1)
    finish(store, "t", {"do": "Deploy", "password": "s3cr3t-Xy9"}, error="rejected s3cr3t-Xy9")
    text = call(store, ref="negative.knowledge/t")

    assert ("Deploy" in text, "rejected" in text, "s3cr3t" in text) == (True, True, False)


def test_wrong_refs_are_errors(store, lease):
    for ref in ("", "t", "result:t", "result:", "note:", "note:n", "feed_item:f/x", "feed_item:f/1", "s/a:b"):
        with pytest.raises((InvalidRequest, NotFound)):
            call(store, ref=ref)


def test_reading_hides_an_inputs_secret_and_one_that_a_slice_divides(tmp_path):
    with tessera.open(tmp_path / "secrets.db") as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={"password": "hunter2hunter2"}, task_id="t")
        note = store.note("login with hunter2hunter2 refused", task_id="t")
        store.put_object("nouns", "log", f"{'é' * 2_040} ghp_{'Zq7' * 12} end".encode())

        assert search_tool.read_hit(store, f"note:{note.note_id}", 0).text == "login with [redacted] refused"
        start = search_tool.read_hit(store, "file:nouns/log", 0)
        rest = search_tool.read_hit(store, "file:nouns/log", start.next)
        assert "Zq7" not in start.text + rest.text
        assert (rest.text[-4:], rest.next) == (" end", None)
