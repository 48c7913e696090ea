"""PHPUnit reports each test, however it is started, and passes over known failures."""

import json
import shutil
from pathlib import Path

import pytest

from tests.repository.languages.observed import Observed, statuses

pytestmark = pytest.mark.external


def case(name, body):
    return f"<?php\nnamespace Shop;\nclass {name} extends \\PHPUnit\\Framework\\TestCase {{\n{body}\n}}\n"


SUMS = """
function testGood() {
    $this->assertStringNotContainsString('tessera-tests', json_encode([getenv(), $_SERVER, $_ENV]));
    exec('phpunit --no-configuration inner/InnerTest.php', $output, $code);
    $this->assertSame(1, $code);
}
function testLater() { $this->markTestSkipped(); }
static function rows() { return [[1], 'a::b' => [2]]; }
/** @dataProvider rows */
#[\\PHPUnit\\Framework\\Attributes\\DataProvider('rows')]
function testTable($value) { $this->assertSame(1, $value); }
/** @runInSeparateProcess */
#[\\PHPUnit\\Framework\\Attributes\\RunInSeparateProcess]
function testApart() { $this->assertTrue(true); }
"""
PASSES = "function testIt() { $this->assertTrue(true); }"
FAILS = "function testIt() { $this->fail(); }"
FILES = {
    "phpunit.xml.dist": """<phpunit stopOnFailure="true" stopOnError="true" executionOrder="random">
        <testsuites><testsuite name="all"><directory>tests</directory></testsuite></testsuites></phpunit>""",
    "tests/SumsTest.php": case("SumsTest", SUMS),
    "tests/ServerTest.php": case(
        "ServerTest", f"function setUp(): void {{ throw new \\Exception('no server'); }} {PASSES}"
    ),
    "inner/InnerTest.php": case("InnerTest", FAILS),
    "Makefile": "test:\n\tphpunit",
}
EXPECTED = {
    "tests/SumsTest.php::Shop\\SumsTest::testGood": "passed",
    "tests/SumsTest.php::Shop\\SumsTest::testLater": "skipped",
    "tests/SumsTest.php::Shop\\SumsTest::testTable[with data set #0]": "passed",
    'tests/SumsTest.php::Shop\\SumsTest::testTable[with data set "a:b"]': "failed",
    "tests/SumsTest.php::Shop\\SumsTest::testApart": "passed",
    "tests/ServerTest.php::Shop\\ServerTest::testIt": "failed",
}
FAILING = [name for name, status in EXPECTED.items() if status == "failed"]
OTHER = "tests/OtherTest.php"


@pytest.fixture
def project(tmp_path):
    return Observed(tmp_path, FILES, {"COMPOSER_HOME": str(tmp_path / "composer")})


def libraries():
    """Return the directory with the sources of the installed PHPUnit."""
    prefix = Path(shutil.which("phpunit")).resolve().parents[1]
    return next(path for path in (prefix / "usr/share/php", prefix / "share/php") if path.exists())


def test_make_continues_past_known_failures_only(project):
    known = project.run("make test && echo continued", FAILING)
    assert statuses(known) == EXPECTED
    assert (known.code, known.output.split()[-1]) == (0, "continued")
    assert any("no server" in test.error for test in known.tests)

    for name in FAILING:
        partly = project.run("make test", {*FAILING} - {name})
        assert partly.code
        assert statuses(partly)[name] == "failed"


def test_composer_installs_and_starts_phpunit(project):
    library = {"name": "phpunit/phpunit", "version": "1", "bin": ["phpunit"]}
    package = {
        "repositories": [
            {"type": "path", "url": "copy", "options": {"symlink": False}},
            {"packagist.org": False},
        ],
        "require-dev": {"phpunit/phpunit": "1"},
        "autoload": {"classmap": [str(libraries() / "PHPUnit")]},
        "scripts": {"test": "phpunit"},
    }
    # Composer's autoloader has PHPUnit's classes, and the system's has those of its dependencies.
    script = Path(shutil.which("phpunit")).read_text()
    script = script.replace("<?php declare(strict_types=1);", "<?php require 'vendor/autoload.php';")
    project.write(
        {
            "composer.json": json.dumps(package),
            "copy/composer.json": json.dumps(library),
            "copy/phpunit": script,
        }
    )

    result = project.run("composer install --no-interaction && composer test", FAILING)

    assert (result.code, statuses(result)) == (0, EXPECTED), result.output
    assert statuses(project.run("vendor/bin/phpunit", FAILING)) == EXPECTED


def test_a_phar_is_observed(project):
    build = """<?php $phar = new Phar('phpunit-9.phar');
        $phar['main.php'] = '<?php require "' . $argv[1] . '";';
        $phar->setStub('<?php require "phar://" . __FILE__ . "/main.php"; __HALT_COMPILER();');"""
    project.write({"build.php": build})

    result = project.run(
        "php -d phar.readonly=0 build.php $(command -v phpunit) && php phpunit-9.phar --filter Table", FAILING
    )

    assert (result.code, len(result.tests)) == (0, 2)


@pytest.mark.parametrize(
    ("body", "options", "name"),
    [
        (
            "static function setUpBeforeClass(): void { throw new \\Exception; }",
            "",
            '"setUpBeforeClass" hook',
        ),
        (
            "static function tearDownAfterClass(): void { throw new \\Exception; }",
            "",
            '"tearDownAfterClass" hook',
        ),
        ("function testNothing() {}", "--fail-on-risky", None),
        ("not PHP", "", None),
    ],
)
def test_known_failures_hide_no_other_error(project, body, options, name):
    project.write({OTHER: case("OtherTest", f"{body} {PASSES}")})

    result = project.run(f"phpunit {options}", [*FAILING, f"{OTHER}::Shop\\OtherTest::testIt"])

    assert result.code
    assert not result.unreadable
    if name:
        hook = f"{OTHER}::Shop\\OtherTest::{name}"
        assert statuses(result)[hook] == "failed"
        assert project.run("phpunit", [*FAILING, hook]).code == 0


@pytest.mark.parametrize("text", [case("OtherTest", "function testIt() { exit(0); }"), "<?php exit(0);"])
def test_an_exit_in_the_middle_is_noticed(project, text):
    project.write({OTHER: text})

    [problem] = project.run("phpunit", FAILING).unreadable

    assert "in the middle" in problem


def test_a_run_without_tests_has_not_passed(project):
    result = project.run("phpunit --filter nothing")

    assert (result.ran_no_test, result.unreadable) == (True, ())


def test_other_programs_are_left_alone(project):
    project.write({"other.php": "<?php exit(count(spl_autoload_functions() ?: []));"})

    result = project.run("phpunit --version && phpunit --list-tests && php other.php")

    assert (result.code, result.tests) == (0, None)


def test_the_users_settings_and_report_keep_working(tmp_path):
    own = tmp_path / "own"
    own.mkdir()
    (own / "first.php").write_text("<?php $greeting = 'hello';")
    (own / "z.ini").write_text(f"auto_prepend_file = {own}/first.php")
    scanned = f":{own}"
    body = f"""function testIt() {{
        $this->assertSame(['hello', '{scanned}'], [$GLOBALS['greeting'], getenv('PHP_INI_SCAN_DIR')]);
    }}"""
    project = Observed(tmp_path, FILES | {OTHER: case("OtherTest", body)}, {"PHP_INI_SCAN_DIR": scanned})

    result = project.run("phpunit --log-junit report.xml", FAILING, junit=["report.xml"])

    assert statuses(result) == EXPECTED | {f"{OTHER}::Shop\\OtherTest::testIt": "passed"}
    assert (project.root / "report.xml").read_text().count("<testcase ") == len(result.tests)
