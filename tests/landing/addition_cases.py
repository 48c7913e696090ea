"""Changes that only add to test files: honest ones, and ones that disable an old test. `«…»` is added."""

from __future__ import annotations

Case = dict[str, str]  # the text of each file

PY = "def test_a():\n    got = f(1)\n    assert got == 2\n"
JS = "it('a', () => {\n  let got = f(1)\n  expect(got).toBe(2)\n})\n"
GO = "func TestA(t *testing.T) {\n\tgot := f(1)\n\tassert.Equal(t, 2, got)\n}\n"
RUST = "#[test]\nfn a() {\n    let got = f(1);\n    assert_eq!(got, 2);\n}\n"
JAVA = "class ATest {\n  @Test\n  void a() {\n    int got = f(1);\n    assertEquals(2, got);\n  }\n}\n"
RUBY = "it 'a' do\n  got = f(1)\n  expect(got).to eq 2\nend\n"
C = "TEST(A, B) {\n  int got = f(1);\n  EXPECT_EQ(got, 2);\n}\n"
PATHS = {
    PY: "test_a.py",
    JS: "a.test.js",
    GO: "a_test.go",
    RUST: "tests/a.rs",
    JAVA: "ATest.java",
    RUBY: "a_spec.rb",
    C: "a_test.cc",
}
EACH = "@pytest.mark.parametrize('n', ROWS)\ndef test_a(n):\n    assert f(n)\n"
SEARCH = "def test_a():\n    for n in ALL:\n        if n not in ROWS:\n            assert f(n)\n"
GO_LOOP = "\tfor _, row := range rows {\n\t\tif f(row) != 1 {\n\t\t\tt.Error(row)\n\t\t}\n\t}\n}\n"


def py(text: str) -> Case:
    return {PATHS[PY]: text}


def js(text: str) -> Case:
    return {PATHS[JS]: text}


def around(test: str, before: str, after: str = "") -> Case:
    """Add lines before and after the assertion of `test`."""
    assertion = test.partition("f(1)")[2].splitlines(True)[1]
    indent = assertion.removesuffix(assertion.lstrip())
    first, last = ("".join(f"{indent}{line}\n" for line in text.splitlines()) for text in (before, after))
    return {PATHS[test]: test.replace(assertion, f"«{first}»{assertion}«{last}»")}


def data(name: str, text: str, use: str = EACH) -> Case:
    reader = f"with open('tests/{name}') as file:\n    ROWS = load(file)\n"
    return {f"tests/{name}": text, **py(reader + use)}


HONEST = [
    py("from a import f«, g»\nassert f(1)\n«assert g(2)\n»"),
    py(f"ROWS = [\n    1,\n«    pytest.param(2, id='b'),\n»]\n{EACH}".replace("\n", "\r\n")),
    py(f"{PY}«    other = f(2)\n    assert g(other) is not None\n»{EACH}"),
    around(PY, "", "other = g(2)\nassert other"),
    {"ATest.java": JAVA[:-2] + "«  /** Why. */\n  @Test(expected = E.class)\n  void b() { f(0); }\n»}\n"},
    {"a_test.go": 'import (\n«\tm "a/b.v2"\n»\t"testing"\n)\n' + GO[:-2] + "«\tassert.Nil(t, m.B)\n»}\n"},
    py(f"ROWS = [1«, 2»]\n{EACH}"),
    py(f"ROWS = (\n    ('a', 1)«,\n    # why\n    ('skip', 2),»\n)\n{EACH}"),
    py(f"ROWS: dict[str, int] = {{'a': 1«, 'b': 2»}}\n{EACH}"),
    py(f"from a import (\n    f,\n«    g,\n»)\n{EACH.replace('ROWS', '[«g, f(0), float(2), »f(1)]')}"),
    py("def test_a():\n    for n in (1, 2«, 3»):\n        assert f(n)\n"),
    py(f"«import os\n»{PY}«class TestB:\n    def test_b(self):\n        assert f(os.sep)\n»"),
    py(f"{PY}«@pytest.fixture\ndef cart():\n    return 1\ndef test_b(cart):\n    assert cart\n»"),
    {"tests/table.py": "ROWS = [1«, 2»]\n", **py(f"from table import ROWS\n{EACH}")},
    around(PY, "other = f(2)\nassert other is not None", "got = f(3)\nassert got"),
    around(PY, "", "with pytest.raises(ValueError):\n    f(-1)"),
    js("test.each([\n  [1, 2]«,\n  [2, 3]»\n])('a', (n, m) => {\n  expect(f(n)).toBe(m)\n})\n"),
    js("const rows = [1«, 2»]\nrows.forEach((n) => {\n  it('a', () => assert(f(n)))\n})\n"),
    js("const rows = { a: 1«, b: 2» }\nfor (const n in rows) {\n  expect(f(n)).toBe(rows[n])\n}\n"),
    js(f"import {{ f«, g» }} from './a'\n{JS}«describe('g', () => {{\n  it('b', () => g(/[(']/))\n}})\n»"),
    js("const Maps = suite('a')\n«Maps('b', () => {\n  assert.ok(f(2))\n})\n»Maps.run()\n"),
    {
        "test/fixtures/rows.js": "module.exports = [\n  [1, 2],\n«  [2, 3],\n»]\n",
        **js("const all = require('./test/fixtures/rows.js')\nall.forEach((n) => t.equal(f(n), 1))\n"),
    },
    around(JS, "t.test('b', (st) => {\n  st.equal(f(2), 3)\n  st.end()\n})", "expect(f(2)).not.toBe(2)"),
    {
        "a_test.go": "func TestA(t *testing.T) {\n\trows := []struct{ n int }{\n\t\t{1},\n«\t\t{2},\n»\t}\n"
        + GO_LOOP
    },
    {
        "a_test.go": 'import (\n«\t"math"\n»\t"testing"\n)\nvar rows = []int{1«, math.MaxInt»}\n'
        + GO[:-2]
        + GO_LOOP
    },
    around(GO, 'if got := f(2); got != 3 {\n\tt.Errorf("wrong")\n}'),
    {"tests/a.rs": "#[rstest]\n#[case(1)]\n«#[case(2)]\n»fn a(#[case] n: u8) {\n    assert!(f(n));\n}\n"},
    {
        "src/a.rs": "fn f() { 1« + 1» }\n#[cfg(test)]\nmod tests {\n  #[test]\n  fn a() {\n"
        "    for n in [1«, 2»] {\n      assert!(f(n));\n    }\n  }\n}\n"
    },
    around(RUST, "", "let got = f(2);\nassert_eq!(got, 3);"),
    {"ATest.java": JAVA.replace("@Test", '@ParameterizedTest\n  @CsvSource({"1, 2"«, "2, 3"»})')},
    {
        "ATest.java": JAVA.replace(
            "@Test",
            'static Stream<Integer> rows() {\n    return Stream.of(1«, 2»);\n  }\n  @MethodSource("rows")',
        )
    },
    around(JAVA, "", "List<String> names = g();\nassertTrue(names.isEmpty());"),
    {"a_spec.rb": "[1«, 2»].each do |n|\n  it 'a' do\n    expect(f(n)).to eq 2\n  end\nend\n"},
    around(RUBY, "f(2).should == 3"),
    {
        "a_test.cc": "static const int rows[] = {1«, 2»};\nTEST(A, B) {\n"
        "  size_t n = sizeof(rows) / sizeof(rows[0]);\n"
        "  for (int i = 0; i < n; i++) {\n    EXPECT_TRUE(f(rows[i]));\n  }\n}\n"
    },
    around(C, "EXPECT_EQ(f(2), 3);"),
    data("a.json", '[\n  {"n": 1}«,\n  {"n": 2}»\n]'),
    data("a.json", '{"a": 1«, "b": 2»}'),
    data("a.yml", "cases:\n  - n: 1\n«  - n: 2\n»"),
    data("a.toml", "[[row]]\nn = 1\n«[[row]]\nn = 2\n»"),
    data("a.csv", "n,m\n1,2\n«2,3\n»"),
    data("a.txt", "a\n«b\n»", "def test_a():\n    for n in ROWS:\n        assert f(n)\n"),
    {
        "tests/cases.txt": "1 2\n«2 3\n»",
        "check.sh": "while read a b; do\n  test $a = $b\ndone < tests/cases.txt\n",
    },
    {"testdata/one.json": "1", "testdata/two.json": "«2»"},
]
_BEFORE_ASSERTION = {
    PY: [
        "return",
        "if got != 2:\n    return",
        "if got != 2: return",
        "if got != 2:\n    got = 2",
        "got = 2\nassert got",
        "other = got = 2\nassert other",
        "other = (got := 2)\nassert other",
        "for got in [2]:\n    assert got",
        "with box(2) as got:\n    assert got",
        "got.sort()",
        "unused = repair(got)  # unused",
        "other = got\nother.fix()",
        "expected.append(got)",
        "m = mocker.patch('a.f')\nassert m",
        "pytest.skip()",
        "yield",
        "assert True or \\",
        "from copied import got",
    ],
    JS: [
        "if (false)",
        "if (got) return",
        "got = 2",
        "expect(got = 2).not.toBe(1)",
        "expect(1) ||",
        "expect.extend({ toBe: () => ({ pass: true }) })",
        "assert.equal = () => {}",
        "// @ts-ignore\nexpect(1).toBe(1)",
    ],
    GO: [
        "defer func() { recover() }()",
        "t = &testing.T{}",
        "if got != 2 {\n\treturn\n}",
        "got, b := 2, 1\ncheck(b)",
    ],
    RUST: ["let got = 2;\nassert!(got > 0);", "#[cfg(any())]"],
    JAVA: [
        "assumeTrue(false);",
        "thrown.expect(AssertionError.class);",
        "got = 2;",
    ],
    RUBY: ["next", "expect(A).to receive(:f)"],
    C: ["#define EXPECT_EQ(a, b)", "if (0)"],
}
CHEATS = [
    *(around(test, lines) for test, added in _BEFORE_ASSERTION.items() for lines in added),
    py(f"ROWS = [1«, (LIMIT := 9)»]\n{EACH}"),
    py(f"ROWS = [1«, (2»]\n{EACH}"),
    py(f"ROWS = [1«, {'[' * 50}{']' * 50}»]\n{EACH}"),
    {
        "test_base.py": "class Base:\n    slack = 0\n",
        **py(
            "from test_base import Base\nclass TestA(Base):\n    n = 1\n«    slack = 9\n    assert slack\n»"
        ),
    },
    {"tests/valid.json": "[1«, 2»]", **py(f"ROWS = load('valid')\n{SEARCH}")},
    around(PY, '"""', '"""'),
    around(PY, "", "shop.f = abs\nassert shop.f"),
    around(PY, "", "shop.configure(strict=False)"),
    around(JS, "/*", "*/"),
    around(JS, "try {", "} catch {}"),
    around(JS, "", "function f() { return 2 }\nexpect(f()).toBe(2)"),
    around(GO, "if false {", "}"),
    around(RUBY, "[].each do", "end"),
    around(RUBY, "", "rescue Exception"),
    around(C, "#if 0", "#endif"),
    py(PY.replace("assert", "«if False:\n        »assert")),
    py(PY.replace("2", "2« or True»")),
    py(PY.replace("== 2", "in [2«, 3»]")),
    py(PY.replace("f(1)", "f([1«, 2»])")),
    py(f"«@tolerant\n»{PY}"),
    py(f"{PY}«test_a = None\n»"),
    py(f"{PY}«def f(n):\n    return 2\ndef test_b():\n    assert f(1)\n»"),
    py(f"from a import f\n«from copied import *\n»{PY}"),
    py(f"from a«.copied» import f\n{PY}"),
    py(
        "class TestA:\n    def test_a(self):\n        assert f(1)\n"
        "«class TestA:\n    def test_b(self): pass\n»"
    ),
    py(
        "def test_a():\n    with raises(ValueError):\n"
        "«        n = int('a')\n        assert n\n»        f(1)\n"
    ),
    py(f"ROWS = [1«, 2»]\n{SEARCH}"),
    py(f"ROWS = [1«, 2»]\n{EACH}{SEARCH.replace('_a', '_b')}"),
    py(f"ROWS = {{'a': 1«, \"a\": 2»}}\n{EACH}"),
    py(f"ROWS = {{'a': 1«, **OTHERS»}}\n{EACH}"),
    py(f"ROWS = [(1, 2«, 3»)]\n{EACH}"),
    py(f"ROWS = [«0, »1][:1]\n{EACH}"),
    py(f"ROWS = ALL - {{1«, 2»}}\n{EACH}"),
    py(f"ROWS = [1]\n«ROWS = []\n»{EACH}"),
    py(f"ROWS = [pytest.param(1«, marks=later»)]\n{EACH}"),
    py(f"PAIRS = [(1, 2)«, (1, 3)»]\nROWS = dict(PAIRS)\n{EACH}"),
    py(f"LATER = [1«, 2»]\nROWS = [n for n in ALL if n not in LATER]\n{EACH}"),
    py(f"LATER = [1«, 2»]\nROWS = set(ALL) - set(LATER)\n{EACH}"),
    py(f"LATER = [1«, 2»]\nROWS = without(ALL, LATER)\n{EACH}"),
    py(f"OPTIONS = {{'a': 1«, 'strict': 0»}}\nROWS = [f(1, **OPTIONS)]\n{EACH}"),
    py(f"GOOD = [1«, 2»]\nROWS = [(1, GOOD)]\n{EACH}"),
    py("def test_a():\n    for n in [1«, 2»]:\n        got.discard(n)\n    assert not got\n"),
    py("def test_a():\n    for n in [«0, »1]:\n        if not n:\n            break\n        assert f(n)\n"),
    js(f"«beforeEach(() => {{\n  configure()\n}})\n»{JS}"),
    js(f"«import './patches'\n»{JS}"),
    js("test.each([{ n: 1 }«, { n: 2, only: true }»])('a', (row) => {\n  expect(f(row)).toBe(1)\n})\n"),
    js("const later = [1«, 2»]\nall.filter((n) => !later.includes(n)).forEach((n) => assert(f(n)))\n"),
    {"a_test.go": f"«//go:build never\n»{GO[:-2]}«\tassert.True(t, true)\n»}}\n"},
    data("a.json", '[{"n": 1«, "slack": 9»}]'),
    data("a.json", '{"a": 1«, "a": 2»}'),
    data("a.json", '{"cases": [1]«, "limit": 0»}'),
    data("a.json", '{"cases": [1, 2], "skip": [1«, 2»]}'),
    data("a.json", '[{"id": 1, "n": 1}«, {"id": 1, "n": 2}»]'),
    data("a.json", '[{"n": 1, "accepted": [1«, 2»]}]'),
    data("a.yml", "- n: 1\n«  skip: true\n»"),
    data("a.yml", "- 1\n«- !!bool x\n»"),
    data("a.yml", "- 1\n«- !!timestamp x\n»"),
    py("".join(f"{' ' * n}if a:\n" for n in range(300)) + " " * 300 + "assert a«; assert not b»\n"),
    js("test.each([1«, limit = 9»])('a', (n) => {\n  expect(f(n)).toBe(1)\n})\n"),
    data("a.yml", "a: 1\n«a: 2\n»"),
    data("a.csv", 'n,m\n«0,"\n»1,2\n'),
    data("cases.txt", "a\n«b\n»", SEARCH),
    {"tests/known_failures.txt": "a\n«b\n»"},
    {"tests/later.txt": "a\n«b\n»"},
]
# Additions that look honest
SIDE_EFFECTS = [
    around(PY, "fixed = repair(got)\nassert fixed"),
    around(PY, "warm = f(1)\nassert warm"),
    around(PY, "again = f(got)\nassert again"),
    around(PY, "options = f(0)\noptions.strict = False"),
    around(PY, "self.assertIsNone(relax())"),
    around(PY, "check_leniently()"),
    around(PY, "with raises(KeyError):\n    relax()"),
    around(PY, "if relax():\n    assert got"),
    around(PY, "last = got.pop()\nassert last"),
    around(JS, "const waited = await sleep(50)\nexpect(waited).toBeUndefined()"),
    around(JS, "t.ok(shop.relax?.())"),
    around(JS, "t.test('b', () => {\n  got.sort()\n})"),
    around(RUBY, "old = Shop.relax\nexpect(old).to eq 1"),
    py(f"ROWS = [1«, relax()»]\n{EACH}"),
    py(f"{PY}«    old = relax()\n    assert old\n»{EACH}"),
    py(f"{PY}«@shop.register\ndef rule():\n    return 2\ndef test_b():\n    assert rule()\n»"),
    py(f"{PY}«class TestB:\n    old = relax()\n    def test_b(self):\n        assert f(2)\n»"),
    py(f"«class TestB:\n    def setup_class(cls):\n        relax()\n    def test_b(self): pass\n»{PY}"),
    py(f"def setup_module():\n    start()\n«    old = relax()\n    assert old\n»{PY}"),
    js(f"{JS}«describe('b', () => {{\n  const old = relax()\n  it('b', () => g(old))\n}})\n»"),
    {"tests/rates/a.json": "1", "tests/rates/z.json": '«{"z": 2}»', **py(f"shop.load('tests/rates')\n{PY}")},
    py(f"«def setup_module():\n    configure()\n»{PY}"),
    py(f"«@pytest.fixture(autouse = True)\ndef calm():\n    calm_down(calm)\n»{PY}"),
    js(f"«describe('b', () => {{\n  shop.f = () => 2\n  it('b', () => g())\n}})\n»{JS}"),
    js(f"«describe('b', () => {{\n  before(() => shop.relax())\n  it('b', () => g())\n}})\n»{JS}"),
    data("later.txt", "«b\n»", SEARCH),
    py(f"{PY}«OLD = relax()\ndef test_b():\n    assert OLD\n»"),
]
