"""Estimate how many tokens a model needs for a text, without a tokenizer's vocabulary.

A tokenizer splits text into words, groups of three digits and runs of punctuation. It splits a word further
if it is rare, which its spelling often shows. The costs below were fitted to OpenAI's o200k encoding, so that
they are a little too high for prose and clearly too high for logs, tables and encoded data.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

_PUNCTUATION: Final = r"[!-/:-@\[-`{-~]"
# The tokens that each match of a pattern adds.
_TOKEN_COSTS: Final = {
    r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])": 0.5,
    r"[a-z]{4}": 0.55,
    r"[A-Z]": 0.4,
    r"[0-9]{1,3}": 1.3,
    r" (?=[0-9])|[\x00-\x1f]": 1.0,
    f"{_PUNCTUATION}+": 0.9,
    _PUNCTUATION: 0.12,
    # Signs of a rare word:
    r"(?<=[0-9])[A-Za-z]": 0.45,
    r"(?<![ A-Za-z])[A-Za-z]{4}": 0.35,
    r"(?i)[b-df-hj-np-tv-xz](?=[b-df-hj-np-tv-xz]{2})": 0.45,
    r"(?i)[jkqxz]": 0.75,
    r"[a-z](?=[a-z]{8})": 0.15,
    r"[aiou]\b": 0.45,
    # Accented letters; other alphabets; rare scripts and symbols; kana and Hangul; Han; emoji:
    r"[\x80-\u036f\u1e00-\u1eff]": 0.7,
    r"[\u0370-\u0e7f]": 0.44,
    r"[\u0e80-\u1dff\u1f00-\u2fff]": 1.6,
    r"[\u3000-\u33ff\uac00-\ud7ff]": 0.8,
    r"[\u3400-\uabff\uff00-\uffef]": 0.95,
    r"[\ue000-\ufeff\ufff0-\U0010ffff]": 2.8,
}


def estimate_tokens(text: str) -> float:
    """Return the number of tokens that `text` is unlikely to exceed."""
    return min(sum(map(_word_cost, text.split(" "))), len(text.encode()))


@lru_cache(maxsize=8_192)  # a summary is fitted by estimating many overlapping texts
def _word_cost(word: str) -> float:
    return sum(cost * len(re.findall(pattern, f" {word}")) for pattern, cost in _TOKEN_COSTS.items())
