"""A user's number is refused if it would be rounded, and any program's way to print a double is accepted."""

import random

import pytest

from tessera.core.documents.exact_json import document, documents
from tessera.core.errors import InvalidRequest
from tessera.worker.program import judge

PRINTERS = ("{!r}", "{:.17g}", "{:.15g}", "{:.18e}", "{:.16E}", "{:.2f}", "{:.30f}")


@pytest.mark.parametrize(
    "number",
    [
        "1234567890.123456789012",
        "-0.33333333333333333333",
        "1.000000000000000001",
        "99999999999999.99",
        "9007199254740990.5",
        "1234567890123456789012e-12",
        "1e-400",
        "3e-324",
        f"0.{'3' * 5_000}",
    ],
    ids=lambda number: number[:30],
)
def test_a_number_that_would_be_rounded_is_refused(number):
    with pytest.raises(InvalidRequest, match="would be rounded"):
        document(f'{{"a": [{number}]}}')


@pytest.mark.parametrize(
    "number", ["0.10000000000000001", "0.12345678901234567", "4.9E-324", "-0.0e-999", f"19.9{'0' * 30}"]
)
def test_other_digits_for_the_same_double_are_accepted(number):
    assert document(number) == float(number)


def test_every_printed_double_is_accepted():
    chance = random.Random(0)
    for _ in range(1_000):
        value = chance.uniform(-1, 1) * 10.0 ** chance.randint(-25, 25)
        for printer in PRINTERS:
            text = f"{printer.format(value)} "
            assert float(document(text)) == float(text)


def test_a_number_is_judged_only_when_all_its_digits_have_been_read():
    pieces = iter(['{"a": 0.1000000000000000055', "51115123125783}"])
    assert list(documents(lambda: next(pieces, ""))) == [(1, {"a": 0.1})]


def test_a_command_that_prints_such_a_number_keeps_it_as_text():
    assert judge(0, b"3.33333333333333333333\n", b"").output == "3.33333333333333333333"
