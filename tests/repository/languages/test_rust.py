"""The real `cargo test` and nextest report each test, and continue past known failures."""

import pytest

from tests.repository.languages.observed import Observed, statuses

pytestmark = pytest.mark.external

LIBRARY = """\
/// ```
/// assert_eq!(my_sums::one(), 1);
/// ```
pub fn one() -> u8 { 1 }
mod rates;
"""
RATES = """\
#[cfg(test)]
mod tests {
    #[test] fn good() { assert!(!std::env::var("PATH").unwrap().contains("tessera-tests")); }
    #[test] fn bad() { println!("test fake ... ok"); panic!("wrong sum"); }
    #[test] #[ignore = "later"] fn later() {}
    #[test] #[should_panic] fn panics() { panic!(); }
}
"""
PRINTS = '#[test] fn prints() { std::process::Command::new("echo").arg("noise").status().unwrap(); }'
FILES = {
    "Cargo.toml": '[workspace]\nmembers = ["sums"]\nresolver = "2"',
    "sums/Cargo.toml": '[package]\nname = "my-sums"\nversion = "1.0.0"\nedition = "2021"\n'
    "[profile.dev]\ndebug = false",
    "sums/src/lib.rs": LIBRARY,
    "sums/src/rates.rs": RATES,
    "sums/tests/api.rs": PRINTS,
    "Makefile": "test:\n\tcargo test -q -- --test-threads=1\n\ttouch continued\n",
}
BAD = "sums/src/rates.rs::rates::tests::bad"
RAN = {
    "sums/src/rates.rs::rates::tests::good": "passed",
    "sums/src/rates.rs::rates::tests::panics": "passed",
    "sums/tests/api.rs::prints": "passed",
    BAD: "failed",
}


def test_cargo_and_nextest(tmp_path):
    env = {"CARGO_HOME": str(tmp_path / "cargo"), "CARGO_TERM_COLOR": "always"}
    project = Observed(tmp_path, FILES, env | {"CARGO_TARGET_DIR": str(tmp_path / "target")})

    first = project.run("make test")
    others = {"sums/src/rates.rs::rates::tests::later": "skipped", "sums/src/lib.rs::one (doc)": "passed"}
    assert statuses(first) == RAN | others
    assert first.code
    assert [test.name for test in first.tests if "wrong sum" in test.error] == [BAD]
    assert '"reason"' not in first.output
    assert project.run("cargo test --tests --verbose && touch continued", [BAD]).code == 0
    assert (project.root / "continued").exists()

    nextest = project.run("cargo nextest run")
    assert {name: status for name, status in statuses(nextest).items() if status != "skipped"} == RAN
    assert nextest.code
    assert project.run("cargo nextest run", [BAD]).code == 0

    assert project.run("cargo test --lib nothing").ran_no_test
    assert project.run("cargo nextest run nothing").ran_no_test
    assert project.run("cargo test --lib -- --format terse", [BAD]).tests is None

    project.write({"sums/tests/api.rs": f"{PRINTS}\n#[test] fn z() {{ std::process::abort(); }}"})
    aborted = project.run("cargo test --tests", [BAD])
    assert aborted.code
    assert statuses(aborted)["sums/tests/api.rs"] == "failed"

    project.write({"sums/tests/api.rs": "#[test] fn z() { std::process::exit(1); }"})
    exited = project.run("cargo test --tests -- --test-threads=1", [BAD])
    assert exited.code
    assert statuses(exited)["sums/tests/api.rs::z"] == "failed"

    project.write({"sums/tests/api.rs": "fn"})
    broken = project.run("cargo test --tests", [BAD])
    assert broken.code
    assert "expected identifier" in broken.output
