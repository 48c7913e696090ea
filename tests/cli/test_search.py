"""`tessera search` shows people the best matches, and gives programs the list of tasks."""

import re
import shlex

import pytest

from tessera.errors import NotFound
from tessera.features.search import scan
from tessera.library import Tessera
from tests.features.search.scene import ANSWERS, fill, finish

pytestmark = pytest.mark.costly


def follow(cli, text):
    """Run the command that ends a text, and return its output."""
    return cli(*shlex.split(text.rpartition(" tessera ")[2])).stdout


def test_each_hit_has_a_command_that_reads_it(cli, store):
    fill(store)
    store.enqueue(queue="q", kind="k", brief={"do": "Crop thumbnails"}, task_id="queued")
    *hits, tasks = cli("search", "thumbnails").stdout.split("\n\n")
    read = {hit.partition(":")[0].lower().replace(" ", "_"): follow(cli, hit) for hit in hits}

    assert {kind for kind, text in read.items() if ANSWERS[kind] in text} == set(ANSWERS)
    assert ("Crop thumbnails" in tasks, "solved" in tasks) == (True, False)
    assert "libvips" in cli("search", "Traceback\n" * 500 + "thumbnails").stdout


def test_programs_and_filters_get_only_tasks(cli, store):
    fill(store)

    assert cli.json("search", "thumbnail").keys() == {"tasks", "as_of", "looked", "next"}
    assert cli("search", "thumbnail", "--count").stdout.split()[0] == "2"
    for line in ("search thumbnail --state done", "tasks find thumbnail", "tasks search thumbnail"):
        assert re.findall("solved|Dana", cli(*line.split()).stdout) == ["solved"]
    assert len(cli.json("search", "thumbnail", "--ranked")["hits"]) == len(ANSWERS)
    assert "--state" in cli("search", "thumbnail", "--ranked", "--state", "done", code=2).stderr


def test_an_incomplete_search_can_be_continued(cli, store, monkeypatch):
    monkeypatch.setattr(scan, "SCANNED_ITEMS_MAX", 1)
    store.define_queue("q")
    finish(store, "old", {}, "one needle")
    finish(store, "new", {}, "hay")
    finish(store, "newer", {}, "another needle")
    result = cli("search", "--", "--needles")

    assert result.output.startswith("Ranked only 1 of the newest results, notes and feed items.\n")
    assert "one needle" not in result.output
    assert "one needle" in follow(cli, result.stderr)


@pytest.mark.parametrize("flags", [[], ["--ranked"]])
def test_a_search_continues_until_a_match_is_close(cli, store, monkeypatch, flags):
    monkeypatch.setattr(scan, "SCANNED_ITEMS_MAX", 1)
    store.define_queue("q")
    for task_id, output in {"old": "the needle is rusty", "weak": "a needle", "new": "hay"}.items():
        finish(store, task_id, {}, output)
    result = cli("search", "Why do needles rust and get rusty?", *flags)

    assert re.findall(r"Ranked only (\d)", result.output) == ["1", "2"]
    assert re.findall("is rusty|a needle", result.stdout) == ["is rusty", "a needle"]
    assert "--after" not in result.output


def test_a_program_pages_through_a_search_itself(cli, store, monkeypatch):
    monkeypatch.setattr(scan, "SCANNED_ITEMS_MAX", 1)
    store.define_queue("q")
    finish(store, "old", {}, "needle")
    finish(store, "new", {}, "hay")
    first = cli.json("search", "needle", "--ranked")
    second = cli.json("search", "needle", "--ranked", "--after", first["next"])

    assert (first["hits"], first["scanned"]) == ([], 1)
    assert ([hit["ref"] for hit in second["hits"]], second["next"]) == (["old"], None)


def test_an_older_service_still_lists_tasks(cli, store, monkeypatch):
    def missing(*_, **__):
        raise NotFound

    fill(store)
    monkeypatch.setattr(Tessera, "search", missing)
    result = cli("search", "thumbnail")

    assert "solved" in result.stdout
    assert "Ask Dana" in follow(cli, result.stderr)


def test_a_weak_match_follows_the_exact_failure_and_is_called_weak(cli, store):
    error = "immintrin.h: No such file or directory"
    store.define_queue("q", max_attempts=1)
    finish(store, "arm", {"do": "Build for ARM"}, error=error)
    store.put_record("facts", "lunch", {"text": "The menu is a file in the kitchen directory"})

    assert [hit.kind for hit in store.search(error).hits] == ["dead_end", "record"]
    assert "closely" not in cli("search", error).stderr
    assert "closely" in cli("search", "paint the kitchen ceiling white").stderr
