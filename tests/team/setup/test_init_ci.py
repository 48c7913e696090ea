"""In every language, the generated check follows the project's CI, and what it leaves out is listed."""

import json
import shutil

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.git.checkout import Checkout
from tessera.repository.languages import go
from tessera.team.setup.detection import detect
from tests.support.team.init_repository import repository  # noqa: F401

# ruff: noqa: F811 - the imported fixture is an argument of the tests


def ci(**jobs):
    """Return a workflow. A job is a list of commands and steps, or has them under `steps`."""
    listed = {name: job if isinstance(job, dict) else {"steps": job} for name, job in jobs.items()}
    for job in listed.values():
        job["steps"] = [{"run": step} if isinstance(step, str) else step for step in job["steps"]]
    return {".github/workflows/ci.yml": f"on: push\njobs: {json.dumps(listed)}"}


GO = {"go.mod": "", "a_test.go": ""}
RUST = {"Cargo.toml": "[package]", "src/lib.rs": "#[test]"}
ACTION = {"uses": "actions-rs/cargo@v1", "with": {"command": "test", "args": "--no-default-features"}}
CMAKE = "cmake -S . -B cmake-build && cmake --build cmake-build --parallel 4"
SCRIPTS = {
    "test": "npm run test:unit && npm run test:e2e",
    "test:unit": "jest",
    "test:e2e": "playwright test",
}
# The files, the check, and what it leaves out.
PROJECTS = {
    "features": (
        RUST | ci(test=["cargo test --verbose", "cargo +stable test --all-features -- --nocapture", ACTION]),
        "cargo test && cargo test --all-features && cargo test --no-default-features",
        [],
    ),
    "a matrix and a nightly job": (
        RUST
        | ci(
            test=["cargo test ${{ matrix.flags }}", "cargo test --doc", "cargo clippy"],
            other=[{"uses": "dtolnay/rust-toolchain@nightly"}, "cargo test --all-features"],
        ),
        "cargo test && cargo test --doc",
        ["cargo test ${{ matrix.flags }}", "cargo clippy", "cargo test --all-features"],
    ),
    "a workspace that CI tests in part": (
        RUST | {"Cargo.toml": "[package]\n[workspace]", "a/Cargo.toml": ""} | ci(test=["cargo test -F x"]),
        "cargo test --workspace && cargo test -F x",
        [],
    ),
    "nextest is not installed": (
        RUST | ci(test=["cargo nextest run --profile ci --all-features"]),
        "cargo test --all-features",
        ["cargo nextest run --profile ci --all-features"],
    ),
    "CI does not use the Makefile": (
        RUST | {"Makefile": "test:\n\tcargo test"} | ci(test=["cargo test --all-features"]),
        "cargo test --all-features",
        [],
    ),
    "CI uses the Makefile": (
        GO | {"Makefile": "test:\n\tgo test ./..."} | ci(a=["make test"]),
        "make test",
        [],
    ),
    "the same tests in other words": (GO | ci(test=["go test", "go test -v ."]), "go test ./...", []),
    "build tags": (
        GO | ci(test=["go test ./... -tags pure -coverprofile=c.out -covermode atomic", "go vet ./..."]),
        "go test ./... -tags pure",
        ["go vet ./..."],
    ),
    "the race detector needs cgo": (
        GO | ci(test=["go test -race ./..."]),
        "go test ./...",
        ["go test -race ./..."],
    ),
    "a service": (
        GO | ci(test={"services": {"db": {}}, "steps": ["go test -tags db ./..."]}),
        "go test ./...",
        ["tests that need the service 'db'", "go test -tags db ./..."],
    ),
    "a project below the root": (
        {"api/go.mod": "", "api/a_test.go": ""}
        | ci(test=[{"run": "go test -tags pure ./...", "working-directory": "api"}]),
        "(cd api && go test ./... -tags pure)",
        [],
    ),
    "browsers in one job": (
        {"package.json": json.dumps({"scripts": SCRIPTS})}
        | ci(e2e=["npx playwright install", "npm run test:e2e"], unit=["npm run test:unit"]),
        "npm run test:unit",
        ["npm run test:e2e"],
    ),
    "CTest in a subdirectory": (
        {"CMakeLists.txt": "", "tests/CMakeLists.txt": "enable_testing()"} | ci(test=["ctest -C Release"]),
        f"{CMAKE} && ctest --test-dir cmake-build/tests --output-on-failure --no-tests=error",
        [],
    ),
    "a CMake target for the tests": (
        {"CMakeLists.txt": "add_custom_target(check COMMAND a)", "tests/a.c": ""},
        f"{CMAKE} && cmake --build cmake-build --target check",
        [],
    ),
    "tests that CMake does not run": (
        {"CMakeLists.txt": "", "tests/a.c": ""},
        None,
        ["the tests: CMakeLists.txt does not run them"],
    ),
    "several packages": (GO | ci(test=["go test -v ./... ./tools/..."]), "go test ./... ./tools/...", []),
    "the tests' own options": (GO | ci(test=["go test ./... -args -x"]), "go test ./... -args -x", []),
    "only some packages": (
        GO | ci(test=["make cover", "go test -tags=e2e ./e2e/..."]),
        "go test ./... && go test -tags=e2e ./e2e/...",
        ["make cover"],
    ),
    "only doctests are taken": (
        RUST | ci(test=["cargo llvm-cov --all-features", "cargo test --doc"]),
        "cargo test && cargo test --doc",
        ["cargo llvm-cov --all-features"],
    ),
    "jobs that need more": (
        GO
        | ci(
            a=[{"run": "go test -tags a ./...", "env": {"KEY": "${{ secrets.KEY }}"}}],
            b=["docker compose up -d", "go test -tags b ./..."],
            c={"if": "github.event_name == 'schedule'", "steps": ["go test -tags c ./..."]},
            d={"continue-on-error": "true", "steps": ["go test -tags d ./..."]},
        ),
        "go test ./...",
        [f"go test -tags {name} ./..." for name in "abcd"],
    ),
    "GitLab's shared services": (
        GO | {".gitlab-ci.yml": "services: [db]\ntest: {script: [go test -tags db ./...]}"},
        "go test ./...",
        ["tests that need the service 'db'", "go test -tags db ./..."],
    ),
    "a wrapper that cannot start": (
        {"build.gradle": "", "gradlew": "", "src/test/ATest.java": ""} | ci(a=["./gradlew build"]),
        "gradle build",
        [],
    ),
    "an invalid workflow": (GO | {".gitlab-ci.yml": 'a: "\\UFFFFFFFF"'}, "go test ./...", []),
    "another kind of CI": (GO | {".travis.yml": ""}, "go test ./...", ["whatever .travis.yml runs"]),
    "no tests": ({"go.mod": ""}, "go build ./...", ["any tests: there are none, so the check only builds"]),
}


@pytest.mark.parametrize(("files", "check", "gaps"), PROJECTS.values(), ids=PROJECTS)
def test_the_check_follows_ci(repository, monkeypatch, files, check, gaps):
    which = shutil.which
    monkeypatch.setattr(go, "_has_cgo", lambda: False)
    monkeypatch.setattr(shutil, "which", lambda name, **more: name != "cargo-nextest" and which(name, **more))
    repository.commit(files)

    detected = detect(Checkout(repository.path, real_runtime()))

    assert (detected.tests, detected.not_covered(detected.tests)) == (check, gaps)


def test_a_hidden_init_script_of_gradle_is_named(repository, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".gradle/init.d").mkdir(parents=True)
    repository.commit({"build.gradle": ""})

    assert '# read = ["~/.gradle/init.d"]' in repository.init("--print")
