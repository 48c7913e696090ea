"""Which edits count as a stricter rule's input, or as a table's rows. `«old¦new»` marks an edit."""

import pytest

from tessera.landing.gates import check_definition, edits, removed_tests, required_inputs
from tessera.landing.gates.findings import Change
from tests.landing.gate_edits import sides

PY_REJECTS = "«¦def test_b():\n    with raises(ValueError):\n        %s\n»"
REQUIRES = ["+    if not email: raise ValueError"]


def split(path, text):
    return edits.split(Change(path, *sides(text)), lambda text: check_definition.checking_part(path, text))


def py(line, rejected="f()"):
    return "test_a.py", f"def test_a():\n    {line}\n" + PY_REJECTS % rejected


@pytest.mark.parametrize(
    ("file", "code", "is_exempt"),
    [
        (py("assert f(1«¦, email='a@b'»)"), REQUIRES, True),
        (py("assert f({'name': 'A'«¦, 'email': EMAIL»})"), REQUIRES, True),
        (py("assert f(1«¦, email='a@b'»)"), ["-def f(n, email=None):", "+def f(n, email):"], True),
        (py("assert f(«'abcd'¦'abcdefgh'»)", "f('abcd')"), [], True),
        (
            (
                "a.test.js",
                "it('a', () => {\n  expect(f({ n: 1«¦, email: 'a' » })).toBe(1)\n})\n"
                "«¦it('b', () => {\n  expect(() => f({ n: 1 })).toThrow()\n})\n»",
            ),
            REQUIRES,
            True,
        ),
        (
            (
                "a_test.go",
                'func TestA(t *testing.T) {\n\tcheck(t, F(User{Name: "A"«¦, Email: "a"»}))\n}\n'
                '«¦func TestB(t *testing.T) {\n\tif F(User{}) == nil {\n\t\tt.Error("no")\n\t}\n}\n»',
            ),
            ['+\tif user.Email == "" {'],
            True,
        ),
        (py("assert f(1«¦, phone='1'»)"), REQUIRES, False),
        (py("assert f(1«¦, email=relax()»)"), REQUIRES, False),
        (py("«¦shop.email = False\n    »assert f(1)"), REQUIRES, False),
        (py("assert f(1) == approx(2«¦, email=1»)"), REQUIRES, False),
        (py("assert f('<'«¦, escape=True»)"), ["-def f(s, escape=True):", "+def f(s, escape=False):"], False),
        (py("assert «'abcd'¦'zzz'» not in f('pw abcd')", "f('abcd')"), [], False),
        (py("assert f(«'abcd'¦'abcde'»)", "g('abcd')"), [], False),
        (
            ("test_a.py", "def test_a():\n    assert f(1«¦, email=2»)\n«¦def test_b():\n    assert g()\n»"),
            REQUIRES,
            False,
        ),
    ],
)
def test_an_input_for_a_stricter_rule(file, code, is_exempt):
    all_edits = split(*file)
    relevant = [edit for edit in all_edits if edit.is_relevant]
    assert relevant
    assert required_inputs.among(relevant, all_edits, code) == (relevant if is_exempt else [])


@pytest.mark.parametrize(
    ("rows", "kept"),
    [
        ("(0, 0), (1, 1), (-1, -1)", {"test_0", "test_1", "test_2"}),
        ("('zero', 0, 0), ('one', 1, 1)", {"test_0", "test_1"}),
        ("(1, 1), (-1, -1), (None, 0)", {"test_1", "test_2"}),
        ("(1, 1),  # (0, 0)\n", {"test_1"}),
    ],
)
def test_a_table_keeps_only_the_tests_whose_rows_it_has(rows, kept):
    before = "".join(f"def test_{i}():\n    assert sign({n}) == {n}\n" for i, n in enumerate((0, 1, -1)))
    after = f"def test_all():\n    for n, want in [{rows}]:\n        assert sign(n) == want\n"
    assert {name for _, name in removed_tests.tables_by_row([Change("test_a.py", before, after)])} == kept


def test_an_insertion_before_an_edited_test_stays_whole():
    text = "def test_a():\n    assert 1\n«¦# Why\n»def test_b():\n    assert «2¦3»\n"
    before, after = sides(text)
    assert edits.applied(before, {edit: edit.new for edit in split("test_a.py", text)}) == after
