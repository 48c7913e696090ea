"""Splitting texts and queries into words, and matching them."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tessera.data.recall import index, relevance, summaries, terms
from tessera.data.recall.relevance import Document, Text


def weighed(query):
    parsed = terms.parse(query)
    return relevance.weighed(parsed, [1] * len(terms.meaningful(parsed)), 1)


def matches(query, text):
    return bool(relevance.rank(weighed(query), [Document(Text(""), Text(text))]))


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("rotate the  Keys", ["rotate", "keys"]),
        ("to be or not to be", ["to", "be", "or", "not"]),
        ("the IT budget", ["it", "budget"]),
        ("MIT license", ["mit", "license"]),
        ("Wo ist der Schlüssel?", ["schlussel"]),
        ("東京都", ["東京", "京都", "東京 京都"]),
        ("\uff46\uff55\uff4c\uff4c ｶﾀ", ["full", "カタ"]),
        ("src/queue.py", ["src", "queue", "py", "src queue py"]),
        ("HTTPServer URLs", ["http", "server", "httpserver", "urls"]),
        ("same Same SAME", ["same"]),
        ('" * ( ) + - ^ : {} %_ \u0301', []),
        ("", []),
    ],
)
def test_terms_that_are_looked_up(query, expected):
    assert [term.written for term in terms.meaningful(terms.parse(query))] == expected


def test_a_long_query_keeps_both_ends():
    found = terms.parse(" ".join(f"w{n}" for n in range(800)))
    assert (len(found), found[0].written, found[-1].written) == (terms.TERMS_MAX, "w0", "w799")


@pytest.mark.parametrize(
    "pair",
    [
        "thumbnail thumbnails", "retry retries", "policy policies", "run running", "cache caching",
        "log logged", "migrate migration", "use using", "deploy deployment", "key keys", "box boxes",
        "delete deletion", "GitHub github", "ошибка ошибками", "خادم الخادم",
    ],
)  # fmt: skip
def test_forms_of_a_word_match_each_other(pair):
    one, other = pair.split()
    assert matches(one, other)
    assert matches(other, one)


@pytest.mark.parametrize("pair", ["log login", "use user", "cat category", "ticket12 ticket123"])
def test_a_short_word_or_a_number_does_not_match_a_longer_one(pair):
    assert not matches(*pair.split())


def test_a_question_is_stemmed_in_its_language():
    assert matches("Wo sind die Rechnungen?", "Eine Rechnung fehlt.")
    assert matches("¿Dónde están las canciones?", "Falta una canción.")


def test_indexed_words():
    assert terms.indexable("Café 東京都, x") == "cafe 東京 京都 都 x"
    assert terms.indexable("call getUser() now") == "call getuser now get user"
    assert terms.folded("  ÉCOLE\n Straße \uff57\uff49\uff44\uff45 ") == "ecole strasse wide"


@given(st.text(max_size=900), st.text(max_size=900), st.integers(1, 40))
@settings(max_examples=60, deadline=None)
@example("J0JJ:0JJ", "000:J::J", 25)
def test_every_summary_has_the_match_and_fits(before, after, times):
    title = "t" * 120
    hit = summaries.excerpt(title, f"{before * times} needle {after * times}", weighed("needle"))
    mark = summaries.offset_mark(16_000_000) if hit.skips_start else ""  # only a late match gets one
    summary = summaries.fitted(title, mark + hit.summary)
    assert "needle" in summary
    assert summaries.tokens(title, summary) <= summaries.SCENT_TOKENS_MAX


def test_a_dead_task_has_all_its_input_in_the_last_line():
    task_input = index.input_text(b'{"body":"for\\nAcme","password":"hunter2"}', "Acme invoices")
    text = index.dead_end_text({"kind": "Build", "last_error": "No  space"}, task_input)
    assert text == "build\nno space\nno space\nacme invoices\tfor acme"
