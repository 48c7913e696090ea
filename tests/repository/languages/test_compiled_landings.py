"""With the generated settings, changes in Go, Rust and C are judged by their single tests."""

import re
from typing import NamedTuple

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository import blockers, config
from tessera.repository.checks.checker import Checker
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.workspace.workspaces import Workspaces
from tests.landing.target_runs import check_target, target_of
from tests.support.team.in_process import invoke
from tests.support.team.landings import QUEUE, finish, land, outcome

pytestmark = pytest.mark.external


class Sample(NamedTuple):
    """A project in which `one` passes and `old` fails. The test `one` is between « and »."""

    files: dict[str, str]
    source: str  # has the text "(1)", which `one` tests
    names: tuple[str, str]  # of `one` and `old`


GO = Sample(
    {
        "go.mod": "module example.org/shop\ngo 1.21",
        "shop.go": "package shop\nfunc One() int { return (1) }",
        "shop_test.go": 'package shop\nimport "testing"\nfunc TestOld(t *testing.T) { t.Fail() }\n'
        'func TestTable(t *testing.T) {\n\tt.Run("two", func(t *testing.T) {})\n'
        '«\tt.Run("one", func(t *testing.T) { if One() != 1 { t.Fail() } })\n»}',
    },
    "shop.go",
    ("shop_test.go::TestTable/one", "shop_test.go::TestOld"),
)
RUST = Sample(
    {
        "Cargo.toml": '[package]\nname = "shop"\nversion = "1.0.0"\nedition = "2021"\n'
        "[features]\nextra = []\n[lib]\ndoctest = false",
        "src/lib.rs": '#[cfg(feature = "extra")]\npub fn one() -> u8 { (1) }\n#[cfg(test)]\nmod tests {\n'
        "    #[test]\n    fn old() { panic!() }\n    #[test]\n    fn two() {}\n"
        '«    #[cfg(feature = "extra")]\n    #[test]\n    fn is_one() { assert_eq!(super::one(), 1) }\n»}',
        ".github/workflows/ci.yml": "on: push\n"
        "jobs: {test: {steps: [{run: cargo test}, {run: cargo test --all-features}]}}",
    },
    "src/lib.rs",
    ("src/lib.rs::tests::is_one", "src/lib.rs::tests::old"),
)
CMAKE = Sample(
    {
        "CMakeLists.txt": "cmake_minimum_required(VERSION 3.20)\nproject(shop NONE)\nenable_testing()\n"
        "add_test(NAME old COMMAND false)\nadd_test(NAME two COMMAND true)\n"
        "«add_test(NAME one COMMAND grep 1 ${CMAKE_SOURCE_DIR}/value)\n»",
        "value": "(1)",
    },
    "value",
    ("cmake-build::one", "cmake-build::old"),
)


def settings_for(project, files):
    for name, text in files.items():
        project.write(name, f"{text}\n")
    project.git("add", "--", *files)
    project.git("commit", "--quiet", "-m", "Add the project", "--", *files)
    invoke(project, "init", "--command", "true")
    return config.read(project.path / config.FILE)


def question_about(project, name):
    questions = blockers.all_open_questions(project.store, QUEUE)
    (question,) = (each.question for each in questions if each.task_id == name)
    return question


@pytest.fixture
def go_cache(project, compiled_go):
    (project.state / "caches/downloads").mkdir(parents=True)
    (project.state / "caches/downloads/go-build").symlink_to(compiled_go())


@pytest.mark.parametrize("sample", [GO, RUST, CMAKE], ids=["Go", "Rust", "CMake"])
def test_a_known_failure_excuses_only_itself(project, sample, request, monkeypatch):
    files = {name: re.sub("[«»]", "", text) for name, text in sample.files.items()}
    settings = settings_for(project, files)
    Repository(project.path, real_runtime())
    if sample is GO:
        request.getfixturevalue("go_cache")
        monkeypatch.setenv("GOFLAGS", "-vet=off")
    options = {"check": settings.landing.check, "workspace": settings.workspace, "gates": True}
    one, old = sample.names
    assert check_target(project, settings.landing.check, settings.workspace).failure.tests == (old,)

    finish(project, {"harmless": {"notes": "text"}})
    land(project, **options)
    assert outcome(project, "harmless")["landed"]

    finish(project, {"broken": {sample.source: files[sample.source].replace("(1)", "(2)")}})
    land(project, **options)
    assert one in outcome(project, "broken")["why"]
    project.store.cancel("broken", "not needed")

    without = {
        name: re.sub("(?s)«.*»", "", text).replace("(1)", "(2)") for name, text in sample.files.items()
    }
    finish(project, {"hidden": without})
    land(project, **options)
    assert "(1)" in project.git("show", f"main:{sample.source}")
    assert "Removes tests" in outcome(project, "hidden")["why"]
    assert "(2)" not in outcome(project, "hidden")["why"], "only the tests are to be restored"


def test_the_first_tests_of_a_project_that_is_only_built_need_an_answer(project):
    files = {"Cargo.toml": RUST.files["Cargo.toml"], "src/lib.rs": "pub fn one() {}"}
    settings = settings_for(project, files)

    finish(project, {"tested": {"tests/a.rs": "#[test] fn a() { panic!() }"}})
    land(project, check=settings.landing.check, workspace=settings.workspace)

    assert "the Rust project at the repository's root, whose tests did not run" in question_about(
        project, "tested"
    )


def test_a_script_after_the_build_may_have_run_the_tests(project):
    project.commit("Cargo.toml", RUST.files["Cargo.toml"])

    finish(project, {"tested": {"src/lib.rs": "", "tests/a.rs": ""}})
    land(project, check="cargo build; test -e tests/a.rs")

    assert outcome(project, "tested")["landed"]


def sandboxed_check(project, settings, afterwards):
    landing = config.Landing(f"{settings.landing.check} && {afterwards}")
    repository = Repository(project.path, real_runtime(), landing)
    workspaces = Workspaces(repository, settings.workspace, print, Sandbox.open(settings.sandbox, print))
    return Checker(repository, workspaces).run(target_of(project))


def test_ccache_is_warm_and_sees_a_header_that_hides_another(project):
    files = {
        "CMakeLists.txt": "cmake_minimum_required(VERSION 3.20)\nproject(shop C)\nenable_testing()\n"
        "include_directories(first second)\nadd_executable(a a.c)\nadd_test(NAME a COMMAND a)",
        "a.c": "#include <code.h>\nint main(void) { return CODE; }",
        "first/other.h": "",
        "second/code.h": "#define CODE 0",
    }
    settings = settings_for(project, files)
    assert sandboxed_check(project, settings, "ccache --zero-stats").failure is None

    warm = sandboxed_check(project, settings, "ccache --print-stats | grep preprocessed_cache_hit")
    assert re.search(r"preprocessed_cache_hit\s+[1-9]", warm.parts[0].output)

    project.commit("first/code.h", "#define CODE 1\n")
    assert sandboxed_check(project, settings, "true").failure.tests == ("cmake-build::a",)


def test_sccache_stores_only_dependencies(project):
    package = '[package]\nname = "{}"\nversion = "1.0.0"\nedition = "2021"\n'
    files = {
        "Cargo.toml": package.format("shop")
        + '[dependencies]\nhelper = "1"\n[profile.dev]\nincremental = false',
        ".cargo/config.toml": 'source.crates-io.replace-with = "own"\nsource.own.directory = "vendor"',
        "src/lib.rs": "#[test] fn one() { assert_eq!(helper::one(), 1) }",
        "vendor/helper/Cargo.toml": package.format("helper"),
        "vendor/helper/.cargo-checksum.json": '{"files": {}}',
        "vendor/helper/src/lib.rs": "pub fn one() -> u8 { 1 }",
    }
    settings = settings_for(project, files)
    stats = 'SCCACHE_SERVER_UDS="$TMPDIR/${RUSTC_WRAPPER##*/}.sock" sccache --show-stats'

    cold, warm = (sandboxed_check(project, settings, stats) for _ in range(2))

    assert cold.summary == warm.summary == "1 passed", cold.parts[0].output
    assert re.search(r"Cache misses +1\n", cold.parts[0].output)
    assert re.search(r"Cache hits +1\n", warm.parts[0].output)
