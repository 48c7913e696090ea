"""An agent keeps its build directories from one round of a change to the next. The check never gets them."""

import os
import re

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.workspace import build_directories
from tessera.repository.workspace.build_directories import KeptBuilds
from tests.repository.worktree_factory import WorktreeFactory

pytestmark = pytest.mark.costly

BUILDS = (
    *("target/.rustc_info.json", "cmake-build/CMakeCache.txt", "out/build/debug/CMakeCache.txt"),
    *("meson-build/meson-private/data", "app/build/classes/A.class", ".gradle/history"),
)
BUILD = "".join(f"mkdir -p {os.path.dirname(name)}; echo built > {name}\n" for name in BUILDS)
HAS_BUILDS = f"cat {' '.join(BUILDS)} >/dev/null\n"
HAS_NONE = "".join(f"test ! -e {name} || exit 1\n" for name in BUILDS)


@pytest.fixture(autouse=True)
def sources(project):
    project.commit(".gitignore", "/target\n*-build/\n/out\nbuild/\n.gradle\n/generated")
    project.commit("settings.gradle", "")
    project.commit("app/build.gradle.kts", "")


def test_a_retry_and_a_repair_keep_them_but_no_other_task_and_no_check(project, workers):
    is_older = f"test settings.gradle -ot {BUILDS[0]}\n"
    workers.task(
        "a",
        f"{BUILD}echo one > half-done; mkdir generated; touch generated/a.c; exit 1",
        f"{HAS_BUILDS}{is_older}test ! -e generated; echo broken > result",
        f"{HAS_BUILDS}{is_older}echo repaired > result",
    )
    workers.task("b", f"{HAS_NONE}touch b")

    workers.drain(check=f"{HAS_NONE}! grep -s broken result")

    assert (len(workers.errors("a")), len(workers.prompts("a")), workers.errors("b")) == (1, 3, [])
    assert project.git("show", "main:result") == "repaired"
    assert not set(BUILDS) & set(project.files())
    assert project.worktrees() == []


def test_a_setup_that_needs_an_empty_worktree_still_works(project, workers):
    workers.workspace = {"setup": "mkdir unignored && touch unignored/CMakeCache.txt"}
    workers.task("a", "exit 1", "touch result")

    workers.drain()

    assert len(workers.errors("a")) == 1
    assert [name for name in project.files() if name.startswith(("result", "unignored"))] == ["result"]


def test_they_are_bounded_in_number_size_and_age(project, monkeypatch):
    trees = WorktreeFactory(project)
    builds = KeptBuilds(project.state)
    for name in "abc":
        worktree = trees.add(name)
        trees.run(worktree, f"{BUILD}head -c 100000 /dev/zero > target/large")
        trees.workspaces.remove(worktree, "Work", keeps_builds=True)

    def kept_after(**limits):
        for name, value in limits.items():
            monkeypatch.setattr(build_directories, name, value)
        builds.trim(real_runtime().now_us())
        return [name for name in "abc" if builds.path_for([name])]

    assert kept_after() == ["a", "b", "c"]
    assert kept_after(KEPT_MAX=2) == ["b", "c"]
    assert kept_after(BYTES_MAX=150_000) == ["c"]
    assert kept_after(AGE_US_MAX=-(10**6)) == []
    assert not builds.has_any()


@pytest.mark.external
def test_make_rebuilds_only_what_differs_from_the_last_round(project, workers, tmp_path):
    """A failed attempt's edit is gone in the retry, and so must be what was built from it."""
    project.commit(
        "Makefile", "all: target/edited target/same target/landed\ntarget/%: %\n\t@cp $< $@; echo $<"
    )
    for name in ("edited", "same", "landed"):
        project.commit(name, "old")
    log = tmp_path / "log"
    lands = f"cd {project.path}; echo new > landed; git commit -qm New landed"
    workers.task(
        "a",
        f"{BUILD}echo new > edited; make; ({lands}); exit 1",
        f"make --no-print-directory > {log}; cat target/edited target/landed >> {log}; touch result",
    )

    workers.work()

    project.user.record()
    assert log.read_text().split() == ["edited", "landed", "old", "new"]


@pytest.mark.external
def test_a_repair_compiles_only_the_changed_crate_in_the_sandbox(project, workers, tmp_path):
    package = '[package]\nname = "{}"\nversion = "0.1.0"\nedition = "2021"\n'
    project.commit("Cargo.toml", package.format("app") + '[dependencies]\nlib = { path = "lib" }')
    project.commit("src/main.rs", 'fn main() { println!("{}", lib::ONE); }')
    project.commit("lib/Cargo.toml", package.format("lib"))
    project.commit("lib/src/lib.rs", "pub const ONE: u8 = 1;")
    workers.sandbox = {"write": [str(tmp_path / "scripts")]}
    log = tmp_path / "scripts/log"
    workers.task(
        "a",
        "echo 'fn main() { println!(\"broken\"); }' > src/main.rs; cargo run --offline",
        f"sed -i s/broken/repaired/ src/main.rs; cargo run --offline > {log} 2>&1",
    )

    workers.drain(check="! grep broken src/main.rs")

    assert re.findall(r"Compiling \w+|^repaired", log.read_text(), re.M) == ["Compiling app", "repaired"]
