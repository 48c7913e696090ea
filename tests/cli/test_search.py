"""`tessera search` shows people the best matches, and gives programs the list of tasks."""

import re
import shlex

import pytest

from tests.search.scene import ANSWERS, fill, finish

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


def test_a_weak_match_follows_the_exact_failure_and_is_called_weak(cli, store):
    error = "immintrin.h: No such file or directory"
    store.define_queue("q", max_attempts=1)
    finish(store, "arm", {"do": "Build for ARM"}, error=error)
    store.put_record("facts", "lunch", {"text": "The menu is a file in the kitchen directory"})

    assert [hit.kind for hit in store.search(error).hits] == ["dead_end", "record"]
    assert "closely" not in cli("search", error).stderr
    assert "closely" in cli("search", "paint the kitchen ceiling white").stderr
