"""Summaries of dense text are shorter than those of prose."""

import base64
import hashlib

import pytest

from tessera.data.recall.summaries import estimate_tokens

DIGEST = hashlib.sha256(b"tessera").digest()
# Each line, with its tokens in OpenAI's o200k encoding.
LINES = {
    "10482,Dana Okafor,2026-03-14,1299.50,EUR,paid\n": 24,
    "2026-03-14T09:26:53.589Z WARN kubelet[2210]: probe took 512ms\n": 28,
    "commit 9113ac62a41f07be3d5c8e2a\nDate: Sat Mar 14 09:26:53 2026 +0000\n": 39,
    "2f1e83d30fff12f10f4a956d08bd6b200ae89e24621c2066c1a902aab2da7acb\n": 41,
    "Lx6D0w//EvEPSpVtCL1rIAroniRiHCBmwakCqrLaess=\n": 28,
    "3 1 4 1 5 -9.26 53589\n": 17,
}
PROSE = "The worker renews its lease while the task is running, and gives it up when the work has ended. "


@pytest.mark.parametrize("line", LINES)
def test_a_summary_of_dense_text_fits_and_has_the_match(harness, line):
    text = f"Report\n{line * 400}the needle\n{line * 400}"
    harness.store.put_object("nouns", "k", text.encode(), content_type="text/plain")
    [noun] = harness.store.search_nouns("needle")
    [hit] = harness.store.search("needle").hits

    assert estimate_tokens(line) >= LINES[line]
    for summary in (noun.summary, hit.summary):
        assert "the needle" in summary
        assert 90 < len(summary) * LINES[line] / len(line) <= 150


def test_prose_keeps_its_length(harness):
    harness.store.put_record("notes", "k", {"title": "Leases", "text": PROSE * 20})
    assert harness.store.search_nouns("worker")[0].tokens == 150


def test_a_dense_title_leaves_room_for_the_match(harness):
    data = base64.b32encode(DIGEST * 30)
    harness.store.put_object("nouns", "k", data + b" needle " + data, content_type="text/plain")
    assert "needle" in harness.store.search_nouns("needle")[0].summary
