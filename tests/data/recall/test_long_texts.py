"""Finding a sentence anywhere in a document, and reading from there, on every engine."""

import json
import random

import pytest

from tessera.core.limits import CHUNK_BYTES_MAX, NOUN_TEXT_BYTES_MAX
from tests.data.recall.scenes import keys, put

pytestmark = pytest.mark.costly

FILLER = "The café's service is in the list of the team. "
ANSWER = "Certificates are renewed by the night shift."


def test_a_hit_shows_the_sentence_and_where_to_read_it(store):
    prose = f"{FILLER * 900}{ANSWER} {FILLER * 50}"
    log = f"{FILLER}\n" * (CHUNK_BYTES_MAX // len(FILLER))  # its end spans two chunks
    files = {
        "prose.txt": prose,
        "build.log": log + ANSWER.replace("renewed", "\x1b[31mrenewed\x1b[0m"),
        "page.md": "# Page\nCertificates exist.\n" + prose.replace("night", "[**night**](shifts.md)"),
        "data.json": json.dumps({"text": prose}, indent=2),
    }
    for key, text in files.items():
        store.put_object("nouns", key, text.encode())
    store.put_record("notes", "lines", {"log": log[:600_000] + f"\n{ANSWER}"})
    store.put_record("notes", "items", [*[FILLER] * 15_000, ANSWER])

    hits = store.search_nouns("Who is renewing the certificate?")
    assert len(hits) == 6
    for hit in hits:
        assert ANSWER in hit.summary
        assert hit.summary.startswith(f"[byte {hit.first}] ")
        assert hit.tokens <= 150
        assert store.read_noun(hit.ref, hit.first, 100).text.startswith("Certificates are "), hit.ref


def test_only_the_middle_of_a_very_long_text_is_not_indexed(store):
    half = "filler\n" * (NOUN_TEXT_BYTES_MAX // 14 - 10)
    store.put_object("nouns", "fits", f"{half}middle\n\0{half}".encode())
    store.put_object("nouns", "exceeds", f"{half * 2}middle\n{half * 2}".encode())
    assert keys(store, "middle") == ["fits"]


def test_every_record_of_a_batch_is_indexed(store):
    put(store, {f"k{n}": {"text": f"{FILLER * 100}ending{n}. {FILLER * 50}"} for n in range(100)})
    assert keys(store, "ending0") + keys(store, "ending99") == ["k0", "k99"]


def test_maintenance_completes_a_very_large_batch(store):
    put(store, {f"k{n}": {"text": f"{FILLER * 250}middle{n} {FILLER * 250}ending{n}"} for n in range(100)})
    assert keys(store, "ending99") == ["k99"]
    assert keys(store, "middle99") == []
    store.reap()
    assert keys(store, "middle99") == ["k99"]


def test_markup_and_nesting_hide_nothing(store):
    page = """```html\n# comment\n<price-tag>\n```\n# Types
    It returns `Result<InvoiceRow>`, or Option<Refund>.
    See `__init__` and [this](https://wiki.example/ledger). <img alt="diagram">"""
    store.put_object("nouns", "page.md", page.encode())
    store.put_record("notes", "owners", {"payments": {"team": "blue"}})
    for query in ("InvoiceRow", "refund", "price-tag", "ledger", "diagram"):
        assert keys(store, query) == ["page.md"]
    [hit] = store.search_nouns("Result<InvoiceRow>")
    assert hit.title == "Types"
    assert "Result<InvoiceRow>, or Option<Refund>.\nSee __init__ and this." in hit.summary
    assert keys(store, "payments") == ["owners"]


def test_no_text_is_too_large_for_the_index(store):
    han = "".join(map(chr, random.Random(1).choices(range(0x4E00, 0x9FFF), k=100_000)))
    for key, text in {"han": han, "ligatures": "\ufdfa " * 100_000, "word": "é" * 200_000}.items():
        store.put_record("notes", key, {"text": text})
        assert keys(store, text[-70:]) == [key]
