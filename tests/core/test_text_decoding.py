"""Decoding user-supplied text: encodings, byte order marks and `.env` quoting."""

from __future__ import annotations

import codecs
import io
from pathlib import Path

import pytest

from tessera.core.locations.store_urls import resolve_store_url
from tessera.core.settings import from_environ
from tessera.core.text.text_decoding import NotText, TextReader, TooLong, decoded, read, setting

TEXT = '{"grün": "日本 🎄"}\r\n'


@pytest.mark.parametrize(
    "saved",
    [
        TEXT.encode(), TEXT.encode("utf-8-sig"), TEXT.encode("utf-16"), TEXT.encode("utf-32"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
    ],
)  # fmt: skip
def test_a_text_is_the_same_however_it_was_saved(saved: bytes) -> None:
    assert decoded(saved) == read(io.BytesIO(saved), 100) == TextReader(io.BytesIO(saved)).read() == TEXT


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_utf_16_without_a_mark_needs_its_encoding(encoding):
    saved = "name,city\n".encode(encoding)
    with pytest.raises(NotText, match="UTF-16 without a byte order mark"):
        TextReader(io.BytesIO(saved))
    with pytest.raises(NotText, match="save the text as UTF-8"):
        read(io.BytesIO(saved), 100)
    assert TextReader(io.BytesIO(saved), encoding).read() == "name,city\n"


@pytest.mark.parametrize("named", ["utf-8", "cp1252"])
def test_a_mark_overrides_the_named_encoding(named):
    assert TextReader(io.BytesIO(TEXT.encode("utf-8-sig")), named).read() == TEXT


def test_an_error_late_in_a_file_names_its_line():
    with pytest.raises(NotText, match="not UTF-8 in line 100001"):
        list(TextReader(io.BytesIO("grün\n".encode() * 100_000 + b"gr\xfcn\n")).lines())


@pytest.mark.parametrize("text", ["", "a", "\0", "a\0", "\0 \x1b[1m", "\0\0\0\0"])
def test_zeros_alone_are_no_utf_16(text: str) -> None:
    """A short text, and one with a NUL in it, stays what it is."""
    assert decoded(text.encode()) == text


def test_an_old_code_page_is_refused_with_its_place() -> None:
    """Invalid UTF-8 is reported with its position and a remedy."""
    with pytest.raises(NotText, match="not UTF-8 at byte 6, in line 2: save the text as UTF-8"):
        decoded(b"one\ngr\xfcn\n")


def test_no_more_is_read_than_the_bound() -> None:
    """An oversized file is rejected without being read to the end."""

    class Endless(io.RawIOBase):
        given = 0

        def read(self, size: int = -1) -> bytes:
            self.given += size
            return b" " * size

    endless = Endless()
    with pytest.raises(NotText, match=r"more than 5,000 bytes"):
        read(endless, 5_000)
    assert endless.given == 5_001


@pytest.mark.parametrize(
    "value", ["prod.db", "prod.db\r", '"prod.db"', "'prod.db'\r\n", ' "prod.db" ', '"prod.db\r"']
)
def test_a_setting_loses_what_an_env_file_leaves_around_it(
    value: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Quotes, Windows line endings and spaces around a variable's value are always stripped."""
    monkeypatch.setenv("TESSERA_STORE", value)

    assert resolve_store_url(None) == setting(value) == "prod.db"
    assert from_environ({"TESSERA_STORE": value, "TESSERA_PORT": "'80'\r"}).port == 80


def test_a_quote_within_a_setting_stays() -> None:
    """Only a pair of quotes around the whole is taken off."""
    assert [setting(value) for value in ('a"b"', '"a', '"', "it's")] == ['a"b"', '"a', '"', "it's"]


def test_a_windows_env_makes_no_second_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A trailing carriage return in the store's path is ignored."""
    import tessera

    monkeypatch.setenv("TESSERA_STORE", f"{tmp_path}/prod.db\r")
    with tessera.open() as store:
        store.define_queue("q")
    assert {path.name for path in tmp_path.iterdir()} == {"prod.db"}


@pytest.mark.costly
def test_an_endless_line_is_rejected() -> None:
    reader = TextReader(io.BytesIO(b"first\n" + b"x" * (65 << 20)))
    with pytest.raises(TooLong, match="line 2 is too long"):
        list(reader.lines())
