"""Maven and Gradle report each test, and continue past known failures without hiding anything else."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tessera.repository.checks.observation import Observation
from tessera.repository.checks.results import CheckResult
from tessera.repository.config import Part
from tessera.repository.languages.java.results import read_report
from tessera.repository.runners.outcomes import Status
from tests.repository.languages.java_projects import LIBRARIES, QUICK_JVM, junit_class, junit_pom, parent_pom
from tests.support.team.sandbox_worktrees import script

FIRST = "a/src/test/java/shop/FirstTest.java"
SECOND = "b/src/test/java/shop/SecondTest.java"
KNOWN = f"{FIRST}::FirstTest::known"
UNOBSERVED = 'Assert.assertFalse(System.getenv().toString().matches("(?s).*tessera-(tests|jdk).*"));'
SOURCES = {
    FIRST: junit_class("FirstTest", good=UNOBSERVED, known='Assert.fail("as ever");'),
    SECOND: junit_class("SecondTest", good="", later="Assume.assumeTrue(false);"),
}
EXPECTED = {
    f"{FIRST}::FirstTest::good": Status.PASSED,
    KNOWN: Status.FAILED,
    f"{SECOND}::SecondTest::good": Status.PASSED,
    f"{SECOND}::SecondTest::later": Status.SKIPPED,
}
MAVEN = {"pom.xml": parent_pom("a", "b"), "a/pom.xml": junit_pom("a"), "b/pom.xml": junit_pom("b")}
GRADLE = {
    "settings.gradle": "include 'a', 'b'",
    "build.gradle": f"""subprojects {{
        apply plugin: 'java'
        repositories {{ flatDir {{ dirs '{LIBRARIES}/java' }} }}
        dependencies {{ testImplementation ':junit4', ':hamcrest' }}
    }}""",
}
OFFLINE = f"-B -o -Dmaven.repo.local={LIBRARIES}/maven-repo"
REPORTS = ["**/TEST-*.xml"]
CRASH = {SECOND: junit_class("SecondTest", good="Runtime.getRuntime().halt(3);")}
NO_COMPILE = {SECOND: "class"}
NEW_FAILURE = {SECOND: junit_class("SecondTest", good='Assert.fail("a new cause");')}
NO_REPORT = NEW_FAILURE | {"b/pom.xml": junit_pom("b", "<disableXmlReport>true</disableXmlReport>")}
external = pytest.mark.external
slow = pytest.mark.slow


@pytest.fixture
def root(tmp_path):
    return tmp_path / "a project"


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def check(root, files, command, excused=(), junit=(), **variables):
    write(root, files)
    scratch = root.parent / "scratch space"
    scratch.mkdir(exist_ok=True)
    env = {"PATH": os.environ["PATH"], "HOME": str(scratch), "JAVA_TOOL_OPTIONS": QUICK_JVM, **variables}
    env["GRADLE_USER_HOME"] = str(scratch / "gradle")
    observation = Observation(root, Part(".", command), scratch, junit)
    env |= observation.start(env, excused)
    done = subprocess.run(command, shell=True, cwd=root, env=env, capture_output=True, text=True, check=False)
    print(done.stdout, done.stderr)  # noqa: T201
    return observation.result(done.returncode, done.stdout + done.stderr, 600)


def statuses(part):
    assert len({test.name for test in part.tests}) == len(part.tests)
    return {test.name: test.status for test in part.tests}


def is_rejected(part):
    """Return True if it fails, even compared with a target on which the same has happened."""
    result = CheckResult((part,), excused=frozenset([KNOWN]))
    return result.failure_beyond(result) is not None


@external
def test_mavens_wrapper_continues_past_a_known_failure(root):
    script(root / "mvnw", f'exec {shutil.which("mvn")} "$@"')  # as it does after its download
    makefile = {"Makefile": f'test:\n\t./mvnw {OFFLINE} test\n\ttest -e "$$JAVA_HOME/release"'}
    java_home = str(Path(shutil.which("javac")).resolve().parents[1])

    part = check(root, SOURCES | MAVEN | makefile, "make test", [KNOWN], REPORTS, JAVA_HOME=java_home)

    assert (part.code, statuses(part)) == (0, EXPECTED)
    assert not is_rejected(part)


@external
@pytest.mark.parametrize(
    "files",
    [CRASH, NO_REPORT, NO_COMPILE],
    ids=["crash", "no-report", "no-compile"],
)
def test_a_known_failure_hides_no_other_error_of_maven(root, files):
    part = check(root, SOURCES | MAVEN | files, f"mvn {OFFLINE} -q test", [KNOWN])

    assert statuses(part)[KNOWN] is Status.FAILED
    assert is_rejected(part)


@external
@slow
def test_maven_is_read_from_its_reports_if_it_is_not_started_by_name(root):
    files = SOURCES | MAVEN | {FIRST: SOURCES[FIRST].replace(UNOBSERVED, "")}

    part = check(root, files, f"{shutil.which('mvn')} {OFFLINE} --fail-at-end test")

    assert (part.code, statuses(part)) == (1, EXPECTED)


@external
@pytest.mark.parametrize(
    ("files", "command"),
    [
        ({"pom.xml": parent_pom()}, f"mvn {OFFLINE} test -DskipTests"),
        pytest.param(GRADLE | {"a/empty": "", "b/empty": ""}, "gradle test", marks=slow),
    ],
    ids=["maven", "gradle"],
)
def test_a_build_without_tests_has_not_passed(root, files, command):
    part = check(root, files, command)

    assert part.code == 0
    assert part.headline.endswith("runs no test")


@external
def test_gradles_wrapper_continues_past_a_known_failure(root):
    script(root / "gradlew", f'exec {shutil.which("gradle")} "$@"')

    part = check(root, SOURCES | GRADLE, "./gradlew test && echo later", [KNOWN], REPORTS)

    assert (part.code, statuses(part)) == (0, EXPECTED)
    assert "as ever" in next(test.error for test in part.tests if test.name == KNOWN)


@external
@slow
def test_gradle_runs_its_tests_again_and_hides_no_error(root):
    command = "gradle test --build-cache --configuration-cache"
    for _ in range(2):
        assert statuses(check(root, SOURCES | GRADLE, command, [KNOWN])) == EXPECTED

    part = check(root, NEW_FAILURE, command, [KNOWN])
    assert (part.code, statuses(part)[f"{SECOND}::SecondTest::good"]) == (1, Status.FAILED)
    assert is_rejected(check(root, CRASH, command, [KNOWN]))


def test_a_result_names_the_file_that_declares_its_class(root):
    kotlin = "m/src/test/kotlin/Specs.kt"
    java = "m/src/test/java/shop/TaxTest.java"
    write(root, {"m/pom.xml": "", kotlin: "package shop\n\ninternal class CartSpec {}", java: ""})
    report = b"""<testsuite>
        <testcase classname="shop.CartSpec" name="adds two()"/>
        <testcase classname="shop.TaxTest$Rates" name="rounds{int}[1]"/>
        <testcase classname="Taxes and rates" name="is shown"/>
        <testcase classname="shop.TaxTest" name="shop.TaxTest"><error/></testcase>
        <testcase classname="library.Inherited" name="works"/>
    </testsuite>"""

    tests = read_report(root, Path("m/target/surefire-reports/TEST-shop.TaxTest.xml"), report)

    assert [test.name for test in tests] == [
        f"{kotlin}::CartSpec::adds two",
        f"{java}::TaxTest$Rates::rounds(int)[1]",
        f"{java}::TaxTest::is shown",
        java,
        "m::library.Inherited::works",
    ]
