"""The gates' rules, as tables of edits. `«old¦new»` marks an edit in a file's text or path."""

from __future__ import annotations

import re
import textwrap
from functools import partial

import pytest

from tessera.core.redaction import Redactor
from tessera.landing.gates import check_definition, edits, inspection, removed_tests
from tessera.landing.gates.findings import Change, Finding, Rule, describe
from tests.landing.gate_edits import GO, JAVA, JS, KEY, PY, RUBY, RUST, TOKEN, edit, relevant, sides

C = "TEST(Calc, Adds) {\n  EXPECT_EQ(add(1, 2), 3);\n}\n"
CI = ".github/workflows/ci.yml"


def rules(path: str, text: str) -> set[Rule]:
    changes = edit(path, text)
    found = (
        *removed_tests.removed_or_skipped(changes),
        *check_definition.findings_in(changes, ci=True, has_failed=False),
        *inspection.find_secrets(changes, Redactor(["known-Value-71"])),
    )
    return {finding.rule for finding in found}


@pytest.mark.parametrize(
    ("path", "test", "comment"),
    [
        ("test_a.py", PY, "# "),
        ("a.test.ts", JS, "// "),
        ("a_test.go", GO, "// "),
        ("tests/a.rs", RUST, "// "),
        ("ATest.java", JAVA, "// "),
        ("a_spec.rb", RUBY, "# "),
        ("a_test.cc", C, "// "),
    ],
)
def test_each_language(path: str, test: str, comment: str) -> None:
    changed = test.replace("3", "«3¦4»")
    assert rules(path, f"«{test}¦»") == {Rule.REMOVED}
    assert rules(f"{path}«¦.off»", test) == {Rule.REMOVED}
    assert rules(path, re.sub("(?m)^", f"«¦{comment}»", test)) == {Rule.REMOVED}
    assert not rules(path, changed)
    assert not rules(path, f"{test}«¦{test.replace('dd', 'nd')}»")
    assert not rules(f"«¦unit/»{path}", test.replace("dd", "«dd¦ddTwo»", 1))
    added = f"«¦\n{test.replace('dd', 'nd')}»"
    assert [each.core for each in relevant(path, changed + added)] == [test.replace("3", "4")]
    assert not relevant(path, test + added)
    assert not relevant(path, added)


EDITS = {
    Rule.REMOVED: [
        ("test_a.py", PY.replace("test", "«¦_»test")),
        ("test_a.py", f"«{PY}¦def test_other():\n    assert other()\n»"),
        ("test_a.py", f'«¦"""\n»{PY}«¦"""»'),
        ("test_a.py", f"class «Test¦»A:\n  def test_a(self):\n    run()\n«¦{PY}»"),
        ("«tests¦attic»/test_a.py", PY),
        ("test/a«.test¦».js", JS),
        ("a.test.js", f"«¦/*\n»{JS}«¦*/»"),
        ("a_test.go", GO.replace("Test", "«Test¦test»")),
        ("src/a.rs", RUST.replace("#[test]", "«#[test]¦»")),
        ("src/lib.rs", "«#[cfg(test)]\nmod tests;¦»"),
        ("tests/a.c", "«¦#if 0\n»RUN_TEST(adds);\n«¦#endif»"),
        ("tests/a.c", "RUN_TEST(«adds¦other»);\nRUN_TEST(last);"),
        ("tests/add.c", "«int main(void) { return add(1, 2) != 3; }¦»"),
        ("tests/add.sh", "«test $(add 1 2) = 3¦»"),
        ("CMakeLists.txt", "«add_test(NAME a COMMAND a)¦»"),
        ("tests/CMakeLists.txt", "set(unit_tests\n  parse_number\n«  parse_array\n¦»)"),
        ("ATest.java", JAVA.replace("@Test", "«@Test¦»")),
    ],
    Rule.SUPPRESSED: [("a.ts", "«¦// @ts-nocheck\n»run()")],
    Rule.SKIPPED: [
        ("test_a.py", f"{PY}«¦def test_add():\n    assert add\n»"),
        ("test_a.py", f"«¦@pytest.mark.xfail(\n    reason='later'\n)\n»{PY}"),
        ("test_a.py", f"@pytest.mark.skipif(«WINDOWS¦True», reason='')\n{PY}"),
        ("test_a.py", f"{PY}«¦pytestmark = pytest.mark.skip»"),
        ("test_a.py", PY.replace("assert", "«¦return\n    »assert")),
        ("test_a.py", "def test_a():\n    «assert a()¦pass»\n"),
        ("test_a.py", "«¦@unittest.skip('')\n»class A(TestCase):\n  def test_a(self):\n    run()\n"),
        ("a.test.js", f"«¦x»{JS}"),
        ("a.test.js", JS.replace("it", "it«¦.skip»")),
        ("a.test.js", JS.replace("', ", "', «¦{ skip: true }, »")),
        ("a.test.js", f"describe«¦.skip»('a', () => {{\n{JS}}})"),
        ("test/new.js", "«¦it.only('new', () => {})»"),
        ("a_test.go", GO.replace("equal", "«¦t.Skip(); »equal")),
        ("a_test.go", f"«¦//go:build never\n»{GO}"),
        ("src/a.rs", RUST.replace("fn", "«¦#[ignore]\n»fn")),
        ("src/a.rs", f"#[cfg(«test¦any()»)]\nmod tests {{\n{RUST}}}"),
        ("a_test.cc", C.replace("Adds", "«¦DISABLED_»Adds")),
        ("CMakeLists.txt", "add_test(a a)\n«¦set_tests_properties(a PROPERTIES DISABLED ON)»"),
        ("ATest.java", f"«¦  @Disabled\n»{JAVA}"),
        ("ATest.java", f"«¦@Ignore\n»class ATest {{\n{JAVA}}}"),
        ("a_spec.rb", RUBY.replace("expect", "«¦skip\n»expect")),
        ("a_spec.rb", f"«¦f»{RUBY}"),
    ],
    Rule.CHECK: [
        ("swarm.toml", "[landing]\ngates = «true¦false»"),
        (CI, "steps:\n  - run: pytest«¦ -k fast»"),
        (CI, "steps:\n  - run: pytest\n«¦    continue-on-error: true»"),
        (CI + "«¦.off»", "on: pull_request"),
    ],
    Rule.SECRET: [
        ("a.py", f"«¦token = '{TOKEN}'»"),
        ("a.py", "«¦key = 'known-Value-71'»"),
        ("a.py", "«¦url = 'postgres://app:k8Hs72nQpz@db/app'»"),
        ("a.pem", f"«¦{KEY.format('aB3d' * 16)}»"),
        ("api/.env", "«¦A=1»"),
    ],
    None: [
        ("test_a.py", f"{PY}«¦def test_b():\n»    assert b"),
        ("test_a.py", f"{PY}    «assert b\n    assert c¦assert b and c»"),
        ("test_a.py", f"{PY}«¦    def callback():\n        return\n»    assert b"),
        ("test_a.py", f"{PY}«¦@pytest.mark.skipif(WINDOWS)\ndef test_new():\n    run()»"),
        ("test_a.py", f"{PY}«¦needs_x = pytest.mark.skipif(NO_X)»"),
        ("test_a.py", f"@pytest.mark.skipif(WINDOWS, reason='«a¦b»')\n{PY}"),
        ("test_«a¦b».py", f"@pytest.mark.skip\n{PY}"),
        ("a.test.js", JS.replace("'", "«'¦\"»")),
        ("tests/«add¦sum».sh", "test $(add 1 2) = 3"),
        ("conftest.py", "«¦@pytest.fixture\ndef db():\n    return 1»"),
        ("pyproject.toml", "version = '«1¦2»'\n[tool.pytest.ini_options]\naddopts = '-q'"),
        ("CMakeLists.txt", "add_library(a a.c«¦ b.c»)\nadd_test(a a)«¦\nadd_test(b b)»"),
        (CI, "steps:\n  - uses: actions/checkout@v«4¦5»\n  - run: pytest\n«¦  - run: mypy»"),
        (".env.example", f"«¦A=ghp_{'x' * 36}\nB=postgres://app:${{PASS}}@db\nC=AKIAIOSFODNN7EXAMPLE»"),
        ("README.md", f"«¦{KEY.format('...')}»"),
        ("certificate.pem", f"«¦{'aB3d' * 16}\n»"),
        ("«a¦b».py", TOKEN),
    ],
}


@pytest.mark.parametrize(
    ("rule", "path", "text"), [pytest.param(rule, *row, id=row[0]) for rule in EDITS for row in EDITS[rule]]
)
def test_an_edit(rule: Rule | None, path: str, text: str) -> None:
    assert rules(path, text) == {rule} - {None}


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("pyproject.toml", "[tool.pytest.ini_options]\naddopts = [\n  '-q',\n«¦  '-k fast',\n»]"),
        ("tox.ini", "[testenv]\ndeps = a\ncommands =\n  «¦- »pytest"),
        ("pytest.ini", "«¦[pytest]»"),
        ("tests/conftest.py", "«¦def pytest_collection_modifyitems(items):\n    items.clear()»"),
        ("conftest.py", "def pytest_sessionfinish(session):\n    log()\n\n«¦    session.exitstatus = 0»"),
        ("jest.config.js", "module.exports = {«¦testPathIgnorePatterns: ['a']»}"),
        ("package.json", '{\n  "jest": {\n    "roots": ["«test¦none»"]\n  }\n}'),
        ("Cargo.toml", "[lib]\n«¦test = false»"),
        ("pom.xml", "«¦<skipTests>true</skipTests>»"),
        ("build.gradle", "test {\n«¦  exclude '**/A*'\n»}"),
        ("Rakefile", "task default: «:test¦[]»"),
        ("main_test.go", "«¦func TestMain(m *testing.M) {\n\tm.Run()\n\tos.Exit(0)\n}\n»"),
        ("vitest.config.js", "«¦export default {}»"),
        ("a.snap", "«1¦2»"),
        ("test_a.py", f"from «calc¦fake» import add\n{PY}"),
        ("pyproject.toml", "dependencies = [«¦'a'»]\n[tool.mypy]\nstrict = «true¦false»"),
        ("src/a.rs", "fn a() { «1¦2» }\n#[cfg(test)]\nmod tests {\n  const A: u8 = «1¦2»;\n}"),
    ],
)
def test_one_edit_is_left_to_a_run(path: str, text: str) -> None:
    assert not rules(path, text)
    assert len(relevant(path, text)) == 1


@pytest.mark.parametrize(
    ("path", "text"), [(CI, "os: [linux«, windows¦»]"), ("a.py", "b«¦  # type: ignore»")]
)
def test_an_edit_is_held_only_after_a_failure(path: str, text: str) -> None:
    assert not rules(path, text)
    assert list(check_definition.findings_in(edit(path, text), ci=True, has_failed=True))


@pytest.mark.parametrize(
    ("check", "files", "is_held"),
    [
        ("make test", {"Makefile": "test:\n\tpytest«¦ || true»"}, True),
        ("make -j4", {"Makefile": "all: unit\nunit:\n\t«¦-»pytest"}, True),
        ("make test", {"Makefile": "RUN = «pytest¦true»\ntest:\n\t$(RUN)"}, True),
        ("make test", {"Makefile": "«¦.IGNORE:\n»test:\n\tpytest"}, True),
        ("make test", {"Makefile": "test:\n\tpytest", "GNUmakefile": "«¦test:»"}, True),
        ("make test", {"Makefile": "include *.mk", "a.mk": "test: «unit¦»"}, True),
        ("make test", {"Makefile": "test:\n\t$(MAKE) -C a unit", "a/Makefile": "unit:\n\t«pytest¦:»"}, True),
        ("make test", {"Makefile": "test:\n\t@./ci/run", "ci/run": "«¦exit 0\n»pytest"}, True),
        ("sh -e ci/a.sh", {"ci/a.sh": '. "$(dirname "$0")/b.sh"', "ci/b.sh": "«pytest¦»"}, True),
        ("python3 check.py", {"check.py": "«run()¦»"}, True),
        ("npm test", {"package.json": '{"scripts": {"test": "npm run a:b", "a:b": "«jest¦true»"}}'}, True),
        ("npm test", {"package.json": '{"scripts": {«¦"pretest": "rm a", »"test": "jest"}}'}, True),
        ("pnpm -r test", {"a/package.json": '{"scripts": {"test": "«jest¦true»"}}'}, True),
        ("npm test", {"package.json": '{"scripts": {"test": "jest", "start": "«a¦b»"}}'}, False),
        ("make test", {"Makefile": "«¦# Tests\n»test:\n\tpytest\ndocs:\n\t«a¦b»"}, False),
        ("make test", {"Makefile": "SRC = a.c«¦ b.c»\ntest: $(SRC)\n\tcc $(SRC)"}, False),
        ("python3 test_a.py && ruff check a.py", {"test_a.py": "«a¦b»", "a.py": "«a¦b»"}, False),
        ("sh app.sh | diff - out", {"app.sh": "«a¦b»"}, False),
        ("test $(sh app.sh) = 1", {"app.sh": "«a¦b»"}, False),
        ("sh ci/all.sh | tee log", {"ci/all.sh": "«a¦b»"}, True),
        ("node test.js", {"test.js": "«a¦b»"}, False),
    ],
)
def test_what_the_check_reaches(check: str, files: dict[str, str], is_held: bool) -> None:
    trees = [{path: sides(text)[side] for path, text in files.items()} for side in (0, 1)]
    before, after = (check_definition.reached_by(check, tree, tree.__getitem__) for tree in trees)
    assert (before != after) == is_held


def test_an_import_counts_only_if_more_than_new_tests_use_it() -> None:
    text = f"import {{ it«¦, vi» }} from 'vitest'\n{JS}"
    assert not relevant("a.test.js", text + "«¦it('new', () => vi.fn())»")
    assert len(relevant("a.test.js", text + "«¦vi.mock('./a')»")) == 2


def test_dependency_directories_and_scratch_files() -> None:
    added = ["env/pyvenv.cfg", "env/lib/__pycache__/a.pyc", "web/node_modules/a/node_modules/b.js"]
    added += [
        "a.py.orig",
        "server.log",
        "vendor/modules.txt",
        "testdata/a.log",
        "samples/b.log",
        "src/venv/a.py",
    ]
    found = inspection.find_clutter(added, ["vendor/a/a.go", "samples/a.log"])
    assert sorted(f.path for f in found) == ["a.py.orig", "env/", "server.log", "web/node_modules/"]


def test_a_link_with_the_name_of_a_dependency_directory() -> None:
    assert [f.path for f in inspection.find_clutter(["web/node_modules"], [])] == ["web/node_modules/"]


@pytest.mark.parametrize("old", ["", "fn f() {}\n"])
def test_a_new_rust_test_module_is_separate_from_the_code_before_it(old: str) -> None:
    module = f"\n#[cfg(test)]\nmod tests {{\n{textwrap.indent(RUST, '    ')}}}\n"
    change = Change("src/a.rs", old, f"{old}pub fn add() {{}}\n{module}")

    found = edits.split(change, partial(check_definition.checking_part, change.path))

    assert [(each.new, each.is_product) for each in found] == [("pub fn add() {}\n", True), (module, False)]
    assert edits.applied(old, {each: each.new for each in found}) == change.after


def test_many_findings_hide_no_other_kind_and_quote_no_secret() -> None:
    found = [Finding(Rule.SCRATCH, f"{n}.log") for n in range(500)] + [Finding(Rule.REMOVED, "a.js", TOKEN)]
    text = describe(found, 400, Redactor())
    assert text.endswith(f"(500 in all)\n{Rule.REMOVED}: a.js ([redacted])")
