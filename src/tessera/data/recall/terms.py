"""Turn texts into the words that the search index stores, and queries into terms that match them.

Case, accents and character width are normalized. An identifier such as `getUserProfile` also yields its
parts. Some writing systems, such as Chinese, have no spaces between words. Such text is split into
overlapping character pairs (bigrams), so that a query can match any part of it.

SQLite's trigram tokenizer is not used for such text: its index is three times larger, and it cannot match
two-character words.

Any text is a valid query, and nothing in it is an operator. The index stores words as they were written, and
only queries are stemmed. So an index stays valid when the stemmer changes, and a document needs no language.
"""

from __future__ import annotations

import os
import re
import unicodedata
from collections import Counter
from collections.abc import Callable, Iterator, Sequence, Set
from enum import Enum, auto
from functools import cache, cached_property, lru_cache
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

# Scripts without spaces between words: Thai, Lao, Tibetan, Burmese, Khmer, kana and Han.
_UNSEPARATED: Final = (
    "\u0e00-\u0eff\u0f00-\u0fff\u1000-\u109f\u1780-\u17ff\u3005-\u3007\u3040-\u30ff\u31f0-\u31ff"
    "\u3400-\u4dbf\u4e00-\u9fff\uf900-\ufaff\U00020000-\U0003ffff"
)
_ACCENTS = re.compile("[\u0300-\u036f]")
_CONTROLS = re.compile(r"[\x00-\x1f\x7f]")
# A capital that starts a later part of an identifier: the S of `httpServer` and `HTTPServer`, but not `URLs`.
_HUMP = re.compile(r"[A-Z](?:(?<=[a-z].)|(?<=[A-Z0-9].)(?=[a-z]{2}))")
_SENTENCE_END = re.compile("\n|[.!?\u061f\u0964] |[\u3002\uff01\uff1f]")
WORD_CHARS_MAX: Final = 64  # a longer word is probably encoded data
TERMS_MAX: Final = 256  # a longer query loses its middle, because a traceback ends with its error
_COMPOUND_WORDS_MAX: Final = 8
# Stack frames have most of a pasted error's words, but little of its meaning.
_FRAMES: Final = re.compile(
    r'Traceback \(most recent call last\)|^([ \t]*)File ".*", line \d.*(?:\n\1[ \t].*)*'  # Python
    r"|^[ \t]+at \S.*(?::\d+|\))\r?$"  # Java, JavaScript and Rust
    r"|^[ \t]+(?:from )?\S+:\d+(?::in | \+0x).*",  # Ruby and Go
    re.MULTILINE,
)
_FRAME_STRESS: Final = 0.2
_VERSION: Final = re.compile(r"\W*[vV]?(\d+)\.\d")
ENGLISH: Final = "english"
_BY_SCRIPT: Final = {
    "ARABIC": "arabic",
    "ARMENIAN": "armenian",
    "CYRILLIC": "russian",
    "DEVANAGARI": "hindi",
    "GREEK": "greek",
    "TAMIL": "tamil",
}
# Arabic attaches its article, "and" and some prepositions to the start of a word.
_ARABIC_STARTS: Final = ("", "ال", "و", "وال", "ب", "بال", "ل", "لل")
_EVIDENCE_MIN: Final = 2  # stop words. One may be a coincidence, as in "MIT license" or "os error".
_PREFIX_CHARS_MIN: Final = 3
_ENGLISH_PREFIX_CHARS_MIN: Final = 5  # a shorter stem starts too many other words, as `log` starts `login`
# Words that carry little meaning, by the name of Snowball's stemmer for their language. Rarity alone cannot
# identify them in a small store, and they are the slowest words to look up in a large one.
STOP_WORDS: Final = {
    "english": """
        a about after also am an and any are as at be because been before being but by can could did didn do
        does doesn don for from had has have he her here him his how i if in into is isn it its many me much
        must my no not of on or our please s she should so some such t than that the their them then there
        these they this those to us very was we were what when where which while who whom whose why will with
        would you your
    """,
    "danish": """
        af at den der det en er et for har hvad hvem hvor hvordan hvorfor i ikke jeg med og på som til
    """,
    "dutch": """
        aan als bij dat de die dit een en er heeft het hoe ik in is met naar niet om op te van voor waar
        waarom wanneer was wat welke werd wie wordt zijn
    """,
    "finnish": "ei että ja jos kuinka kuka kun mikä miksi milloin missä miten mitä oli on ovat se tai",
    "french": """
        à au aux avec ce ces cette combien comment d dans de des du elle en est et été il je l la le les ne
        nous ou par pas pour pourquoi qu quand que quel quelle quelles quels qui se sont sur un une
    """,
    "german": """
        als am an auch auf aus bei das dass dem den der des die ein eine einem einen einer eines er es für
        haben hat ich im in ist kann man mit nach nicht oder sich sie sind um und viele vom von wann war waren
        warum was welche welchem welchen welcher welches wenn wer werden wie wir wird wo wurde wurden zu zum
        zur
    """,
    "italian": """
        a al alla che chi come con cosa da dei del della di dove e gli ha i il in l la le lo nel nella non per
        perché quale quando quanti si sono un una
    """,
    "portuguese": """
        a ao as com como da das de do dos e em foi na não no o onde os ou para por qual quando quantos que
        quem são se um uma
    """,
    "romanian": """
        a al au ca care ce cine cu cum când câte de din este fost în la lui nu o pe pentru să se și un unde
    """,
    "russian": """
        а был была были было в во где для его если же за и из или к как какая какие каким какого какое какой
        каком когда кто ли мы на не но о он она они от по почему при с сколько у чем что это я
    """,  # noqa: RUF001
    "spanish": """
        a al cómo con cuál cuándo cuántas cuántos de del dónde el en es fue la las lo los no o para por qué
        quién se son su sus un una y
    """,
    "swedish": "att av den det en ett för har hur i inte jag med när och på som till vad var varför vem är",
    "turkish": """
        bir bu da de hangi için ile kaç kim kimdir mi mı nasıl ne neden nedir nerede olan olarak ve
    """,  # noqa: RUF001
}
# Words that unrelated tasks and errors share. They can be searched for, but never make two tasks similar.
ROUTINE_WORDS: Final = frozenset(
    """
    add all call change create error fail failed failing fails file fix get implement last line make most need
    new py recent remove support task traceback update use write
    """.split()  # noqa: SIM905
)


class _Separators(dict[int, int]):
    """A table for `str.translate` that replaces everything but letters, marks and digits with spaces."""

    def __missing__(self, code: int) -> int:
        self[code] = code if unicodedata.category(chr(code))[0] in "LMN" else ord(" ")
        return self[code]


_SEPARATORS: Final = _Separators()


@cache  # compiled lazily: the pattern is slow to compile and ASCII does not need it
def unseparated_run() -> re.Pattern[str]:
    """Return a pattern that captures a run of characters from scripts without spaces."""
    return re.compile(f"([{_UNSEPARATED}]+)")


def split(text: str) -> list[str]:
    """Split text at spaces and punctuation, without normalizing it."""
    return text.translate(_SEPARATORS).split()


def indexable(text: str) -> str:
    """Return the words of a text as the index receives them."""
    return " ".join(of_text(text))


def of_text(text: str) -> list[str]:
    """Return the normalized words of a text.

    The parts of identifiers come last, so that they do not interrupt phrases.
    """
    if _HUMP.search(text):
        identifiers = [word for word in filter(_HUMP.search, split(text)) if len(word) <= WORD_CHARS_MAX]
        text = f"{text} {spaced(' '.join(identifiers))}"
    text = normalized(text).translate(_SEPARATORS)
    if not text.isascii():
        text = unseparated_run().sub(lambda run: f" {' '.join(bigrams(run[0]))} {run[0][-1]} ", text)
    return text.split()


def spaced(text: str) -> str:
    """Put spaces between the parts of camel-case identifiers."""
    return _HUMP.sub(lambda hump: f" {hump[0]}", text)


def folded(text: str) -> str:
    """Normalize text for comparison. Each run of whitespace or control characters becomes one space."""
    plain = normalized(text)
    return " ".join((plain if plain.isprintable() else _CONTROLS.sub(" ", plain)).split())


def normalized(text: str) -> str:
    """Normalize case, accents and width. Korean syllables are recomposed and stay intact."""
    if text.isascii():
        return text.lower()
    bare = _ACCENTS.sub("", unicodedata.normalize("NFKD", text))
    return unicodedata.normalize("NFKC", bare.casefold())


def common_start(texts: Sequence[str]) -> str:
    """Return the characters that all texts start with."""
    return os.path.commonprefix(texts)  # noqa: RUF071 - these are not paths


def bigrams(run: str) -> list[str]:
    """Return the overlapping character pairs of a run, or its only character."""
    return [run[index : index + 2] for index in range(len(run) - 1)] or [run]


def sentences(text: str) -> list[str]:
    """Split text after each sentence and line. Joining the result gives the text again."""
    starts = [0, *(end.end() for end in _SENTENCE_END.finditer(text))]
    return [
        text[start:end] for start, end in zip(starts, [*starts[1:], len(text)], strict=True) if start < end
    ]


class Role(Enum):
    """What a term contributes to a match."""

    WORD = auto()
    STOP_WORD = auto()  # only breaks ties
    COMPOUND = auto()  # a path or an identifier, whose parts are terms too
    PAIR = auto()  # neighbouring words of the query, which count more if they are neighbours in a text too


class Term(Struct, frozen=True, dict=True, cache_hash=True):
    """A word or phrase of a query.

    Attributes:
        written: The normalized text of the term.
        forms: The words or phrases that match it. A prefix ends with `*`.
        within: The identifier that the term is a part of. `GitHub` must also fully match `github`.
        stress: How often one line of the query has it. It is below 1 if only stack frames do.
        rarity: Its inverse document frequency, once `relevance.weighed` has set it.
        documents: How many documents have it.
    """

    written: str
    forms: tuple[str, ...]
    role: Role = Role.WORD
    within: str = ""
    stress: float = 1
    rarity: float = 0.0
    documents: int = 0

    @property
    def is_known(self) -> bool:
        """True if any document has the term."""
        return self.documents > 0

    @cached_property
    def root(self) -> str:
        """The letters that every form starts with, which rule out most texts in one comparison."""
        return common_start(self.forms).partition(" ")[0].removesuffix("*")


def parse(query: str) -> list[Term]:
    """Return the distinct terms of a query, in order."""
    query = unicodedata.normalize("NFKC", query)
    language = _language_of_text(set(of_text(query)))
    if query.isupper() and " " in query:  # emphasis, rather than acronyms
        query = query.lower()
    by_forms = {term.forms: replace(term, stress=_FRAME_STRESS) for term in _of_text(query, language)}
    for line in without_frames(query).splitlines():
        in_line = _of_text(line, language)
        repeats = Counter(term.forms for term in in_line)
        for term in in_line:
            if term.forms not in by_forms or repeats[term.forms] > by_forms[term.forms].stress:
                by_forms[term.forms] = replace(term, stress=repeats[term.forms])
    terms = list(by_forms.values())
    del terms[TERMS_MAX // 2 : -TERMS_MAX // 2]
    if not meaningful(terms):
        return [replace(term, role=Role.WORD) for term in terms]
    return terms


def without_frames(query: str) -> str:
    """Remove the stack frames from a query."""
    return _FRAMES.sub("", query)


def meaningful(terms: Sequence[Term]) -> list[Term]:
    """Return the terms that are looked up in the index."""
    return [term for term in terms if term.role in (Role.WORD, Role.COMPOUND)]


def as_written(terms: Sequence[Term]) -> list[Term]:
    """Return terms that match only the query's own spelling, including its stop words."""
    return [replace(term, forms=(term.written,)) for term in terms if term.role is not Role.PAIR]


def as_prefixes(terms: Sequence[Term]) -> list[Term]:
    """Return terms that match every word which starts with what the query has."""
    return [replace(term, forms=(term.written.removesuffix("*") + "*",)) for term in terms]


def _of_text(text: str, language: str) -> list[Term]:
    return [_as_version(term, chunk) for chunk in text.split() for term in _of_chunk(chunk, language)]


def _as_version(term: Term, chunk: str) -> Term:
    """Let the start of a version number match with and without a `v`, which the index joins to it."""
    version = _VERSION.match(chunk)
    bare = term.written.removeprefix("v")
    is_start = version and bare.partition(" ")[0] == version[1]
    return replace(term, forms=(bare, f"v{bare}")) if is_start else term


def _of_chunk(chunk: str, language: str) -> Iterator[Term]:
    """Yield the terms of text without spaces, such as `retries`, `src/main.py` or a Chinese sentence."""
    runs = [chunk] if chunk.isascii() else unseparated_run().split(chunk)
    for place, run in enumerate(runs):
        pieces = split(run)
        if place % 2:  # the split puts the runs without spaces at the odd positions
            for piece in pieces:
                pairs = bigrams(piece)
                yield from (Term(pair, (pair if len(pair) > 1 else f"{pair}*",)) for pair in pairs)
                yield from _phrase(pairs)
            continue
        for piece in pieces:
            yield from _of_identifier(piece, language)
        if "'" not in run.strip("'") and "\u2019" not in run:  # `don't` is not a compound
            yield from _phrase(split(normalized(run)))


def _phrase(parts: Sequence[str]) -> Iterator[Term]:
    if 1 < len(parts) <= _COMPOUND_WORDS_MAX and max(map(len, parts)) <= WORD_CHARS_MAX:
        phrase = " ".join(parts)
        yield Term(phrase, (phrase,), Role.COMPOUND)


def _of_identifier(identifier: str, language: str) -> Iterator[Term]:
    whole = normalized(identifier)
    if len(whole) > WORD_CHARS_MAX:
        prefix = f"{whole[:WORD_CHARS_MAX]}*"
        yield Term(prefix, (prefix,))
        return
    parts = spaced(identifier).split()
    for part in filter(normalized, parts):  # a lone accent is normalized to nothing
        yield replace(_of_word(part, language), within=f"{whole}*" if len(parts) > 1 else "")
    if len(parts) > 1:
        yield Term(whole, (whole,), Role.COMPOUND)


def _of_word(word: str, default_language: str) -> Term:
    written = normalized(word)
    language = _language_of_word(word, default_language)
    is_acronym = len(word) > 1 and word.isupper()
    if written in stop_words(language) and not is_acronym:
        return Term(written, (written,), Role.STOP_WORD)
    return Term(written, word_forms(word.lower(), language))


@cache
def stop_words(language: str) -> frozenset[str]:
    """Return a language's normalized stop words."""
    return frozenset(normalized(STOP_WORDS.get(language, "")).split())


def _language_of_text(text_words: Set[str]) -> str:
    """Return the language with the most stop words among the normalized `text_words`. Default: English."""
    counts = {
        name: len(text_words & stop_words(name)) for name in STOP_WORDS if name not in _BY_SCRIPT.values()
    }
    language = max(counts, key=counts.__getitem__)
    return language if counts[language] >= _EVIDENCE_MIN else ENGLISH


def without_stop_words(text_words: Set[str]) -> Set[str]:
    """Remove the stop words from the normalized words of a text."""
    default = _language_of_text(text_words)
    return {word for word in text_words if word not in stop_words(_language_of_word(word, default))}


def _language_of_word(word: str, default: str) -> str:
    """Return the language that a word's script implies, or else `default`."""
    if word.isascii():
        return default
    script = unicodedata.name(word[0], "").partition(" ")[0]
    return _BY_SCRIPT.get(script, default)


@lru_cache(maxsize=8_192)
def word_forms(word: str, language: str) -> tuple[str, ...]:
    """Return the normalized forms that share a lower-case word's stem. A prefix ends with `*`."""
    import snowballstemmer  # imported lazily: it loads every language

    plain = normalized(word)
    if any(map(str.isdigit, word)):
        return (plain,)
    stem_of = snowballstemmer.stemmer(language).stemWord  # a stemmer cannot be shared between threads
    if language == ENGLISH and plain.isascii():
        return _english_forms(plain, stem_of)
    stem = normalized(stem_of(word))
    if language == "arabic" and len(stem) >= _PREFIX_CHARS_MIN:
        prefixes = tuple(start + stem for start in _ARABIC_STARTS)
        if plain.startswith(prefixes):
            return tuple(f"{prefix}*" for prefix in prefixes)
    root = common_start([plain, stem])
    return (f"{root}*" if len(root) >= _PREFIX_CHARS_MIN else plain,)


def _english_forms(word: str, stem_of: Callable[[str], str]) -> tuple[str, ...]:
    stem = stem_of(word)
    root = common_start([word, stem])
    if root.endswith(("e", "i")):  # these letters change with the ending: `policies` and `policy`
        root = root[:-1]
    if len(root) >= _ENGLISH_PREFIX_CHARS_MIN:
        return (f"{root}*",)
    inflected = {form for form in _inflections(stem) if stem_of(form) == stem}
    return tuple(sorted({word, *inflected}))


def _inflections(stem: str) -> list[str]:
    """Return the spellings that English endings may give a stem. Some are not words."""
    if stem.endswith("i"):
        return [stem[:-1] + ending for ending in ("i", "is", "y", "ie", "ies", "ied", "ying")]
    if stem.endswith("e"):
        return [stem[:-1] + ending for ending in ("e", "es", "ed", "ing", "ely")]
    last = stem[-1]
    return [
        stem + ending for ending in ("", "s", "e", "es", "ed", "ing", "ings", "ly", f"{last}ed", f"{last}ing")
    ]
