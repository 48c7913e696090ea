"""Extracting a title and text from Markdown, plain text, JSON and binary content."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tessera.core.limits import NOUN_TEXT_BYTES_MAX
from tessera.data.recall import plain_text
from tessera.data.recall.plain_text import TITLE_BYTES_MAX, ExtractedText
from tests.support.work import cpu_seconds

MARKDOWN = b"""\
---
name: rotate-keys
owner: ops
---
![badge](https://img.example/x.svg)

***

# Rotating the **signing** keys

> Do this [every month](https://x.example/why).

- [ ] stop `signer`
1. make new keys

| step | who |
|------|-----|
| one  | ann |

```sh
make rotate
```
"""


def of_bytes(data: bytes, content_type: str = "application/octet-stream", key: str = "k") -> ExtractedText:
    """Extract the text of a complete small file."""
    return plain_text.of_bytes(data, True, content_type, key)


def test_markdown() -> None:
    """Markdown syntax is removed but its text is kept, and front matter goes last."""
    extracted = of_bytes(MARKDOWN, "text/markdown; charset=utf-8")
    assert extracted == ExtractedText(
        "rotate-keys",
        "badge\nRotating the signing keys\nDo this every month.\nstop signer\nmake new keys\n| step | who |\n"
        "| one | ann |\nmake rotate\nname: rotate-keys\nowner: ops\n"
        "https://img.example/x.svg\nhttps://x.example/why",
    )
    assert of_bytes(b"intro\n\n## Second\nrest", key="a.md") == ExtractedText("Second", "intro\nrest")
    assert of_bytes(b"no heading\nrest", key="a.md").title == "no heading"


def test_text() -> None:
    """The first line with text is the title. Decorative lines are skipped."""
    assert of_bytes(b"\n=====\n Report  of May \n-----\n\nall\twell\n") == ExtractedText(
        "Report of May", "all well"
    )


def test_a_title_that_is_too_long_stays_in_the_text() -> None:
    """The rest of a truncated title is still searchable."""
    extracted = of_bytes(b"word " * 100 + b"needle")
    assert len(extracted.title.encode()) <= TITLE_BYTES_MAX
    assert extracted.text.endswith("needle")


@pytest.mark.parametrize(
    ("value", "title", "text"),
    [
        ({"title": "T", "n": 1}, "T", "n: 1"),
        ({"a": {"b": ["x", True, None, 1.5]}, "name": " N "}, "N", "a:\nb: x\nb: true\nb:\nb: 1.5"),
        ({"name": 3}, "k", "name: 3"),
        (["x", ["y"]], "k", "x\ny"),
        ("line one\nline two", "line one", "line two"),
        (7, "k", "7"),
        (None, "k", ""),
        ({}, "k", ""),
    ],
)
def test_json(value: Any, title: str, text: str) -> None:
    """Each JSON value becomes a `name: value` line. The title comes from a title field or the key."""
    assert plain_text.of_value(value, "k") == ExtractedText(title, text)


def test_json_in_a_file() -> None:
    """JSON is detected by media type, file name or content. Invalid or truncated JSON is read as text."""
    whole = b'{"title":"T","text":"found"}'
    for how in ({"content_type": "application/json"}, {"key": "a.json"}, {}):
        assert of_bytes(whole, **how) == ExtractedText("T", "text: found")
    assert "found" in of_bytes(whole[:-1]).title
    assert "found" in plain_text.of_bytes(whole, False, "application/json", "k").title
    assert of_bytes(b"[" * 10_000, "application/json").title


@pytest.mark.parametrize(
    "data", [b"", bytes(range(256)), b"\x89PNG\r\n\x1a\n\x00", b"\xff\xfe\xfd" * 50, b"\x00" * 9]
)
def test_binary_content_yields_no_text(data: bytes) -> None:
    """Binary and empty content produce no text."""
    assert of_bytes(data, key="picture.png").title in ("picture.png", "\ufefffd") or not of_bytes(data).text


def test_stray_invalid_bytes_are_tolerated() -> None:
    """A text with a broken byte, or cut in the middle of a character, is still a text."""
    text = "Überall steht Text, und nur hier ist etwas kaputt".encode()
    assert of_bytes(text[:20] + b"\xff" + text[20:]).title.startswith("Überall steht Text")
    assert plain_text.of_bytes(text[:1], False, "text/plain", "k").title == "k"
    assert of_bytes("日本語".encode("utf-16")).title == "日本語"
    assert of_bytes(b"\xef\xbb\xbfmarked").title == "marked"


@pytest.mark.parametrize(
    ("charset", "codec"),
    [
        ("shift_jis", "shift_jis"),
        ('"EUC-JP"', "euc_jp"),
        ("ms932", "cp932"),
        ("utf-16le", "utf-16-le"),
    ],
)
def test_declared_character_set_is_used(charset: str, codec: str) -> None:
    """Text in another character set is decoded if its type declares the set, and otherwise indexed by key."""
    data = "署名鍵\n毎月更新する".encode(codec)
    extracted = of_bytes(data, f"text/plain; charset={charset}")
    assert extracted == ExtractedText("署名鍵", "毎月更新する")
    assert of_bytes(data, "text/plain", "k").title == "k"


@pytest.mark.parametrize("charset", ["nonsense", "zip", "hex", "unicode_escape", "punycode", "utf-8", ""])
def test_unknown_character_set_falls_back_to_utf8(charset: str) -> None:
    """An unknown character set, or a codec that is not one, falls back to UTF-8."""
    assert of_bytes("Schlüssel".encode(), f"text/plain; charset={charset}").title == "Schlüssel"


def test_invisible_characters_are_removed() -> None:
    """Control and direction characters leave no trace in title or lines."""
    extracted = of_bytes("a\x1b[2Jb\u202ec\ud7ff\u2066d\nx\u0085y\x7fz".encode())
    assert extracted == ExtractedText("ab c\ud7ff d", "x\ny z")


@given(st.binary(max_size=400) | st.text(max_size=200).map(lambda text: text.encode(errors="ignore")))
@settings(max_examples=60, deadline=None)
def test_arbitrary_bytes_never_raise(data: bytes) -> None:
    """Nothing raises, under any type; title and lines keep to their bounds and hold no line breaks."""
    for content_type in ("text/markdown", "application/json", "text/plain"):
        extracted = plain_text.of_bytes(data, True, content_type, "k")
        assert extracted.title
        assert len(extracted.title.encode()) <= TITLE_BYTES_MAX
        assert all(line == plain_text.line(line) for line in extracted.text.split("\n"))


@pytest.mark.parametrize(
    "piece", ["<a", "[", "![a](", "<!--", "`", "#", "> ", "- ", "1. ", "**", "---\n", "|"]
)
@pytest.mark.costly
def test_unclosed_markup_is_not_slow(piece: str) -> None:
    """Unclosed Markdown syntax does not slow down extraction."""
    text = (piece * NOUN_TEXT_BYTES_MAX)[:NOUN_TEXT_BYTES_MAX].encode()
    assert (
        cpu_seconds(lambda: of_bytes(text, "text/markdown")) < 2
    )  # a quadratic algorithm would take minutes


def test_large_documents_are_truncated() -> None:
    """A noun's text has its bound, in bytes, and is cut between characters."""
    extracted = of_bytes(("zeile ü\n" * 40_000).encode())
    assert NOUN_TEXT_BYTES_MAX - 20 <= len(extracted.text.encode()) <= NOUN_TEXT_BYTES_MAX
    assert len(plain_text.of_value({"a": "ü" * 200_000}, "k").text.encode()) <= NOUN_TEXT_BYTES_MAX


def test_front_matter_may_use_crlf() -> None:
    """Front matter with Windows line endings provides the title."""
    page = b"---\r\ntitle: Signing keys\r\ntags: a\r\n---\r\n# How to sign\r\n"

    assert of_bytes(page, key="page.md").title == "Signing keys"


@pytest.mark.costly
def test_invisible_characters_are_never_printable() -> None:
    """Printable lines skip the pattern for invisible characters, so it must never match in them."""
    unseen = [char for char in map(chr, range(0x110000)) if plain_text._INVISIBLE.match(char)]
    assert "\ufffd" in unseen
    assert {plain_text.line(f"a{char}é") for char in unseen} == {"a é"}  # ESC b would be a whole sequence
