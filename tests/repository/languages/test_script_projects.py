"""Ruby and PHP projects are set up without questions, and their changes go through the merge queue."""

import json

import pytest

from tessera.core.runtime import real_runtime
from tessera.landing.gates.findings import Change, Rule
from tessera.landing.gates.removed_tests import removed_or_skipped
from tessera.repository.config import Workspace
from tessera.repository.git.repository import Repository
from tessera.repository.runners.outcomes import Status
from tessera.repository.sandbox import allowed_hosts
from tessera.team.setup.detection import detect
from tests.landing.target_runs import check_target
from tests.support.team import landings
from tests.support.team.landings import finish, land, outcome

external = pytest.mark.external

SPEC = {"spec/a_spec.rb": 'require "a"\nRSpec.describe("A") {}', "lib/a.rb": 'require "set"'}
TEST = {"test/a_test.rb": 'require "minitest/autorun"', "test/test_helper.rb": ""}
GEMFILE = {"Gemfile": 'gem "rake"\ngem "some-linter"'}
LOCKED = GEMFILE | {"Gemfile.lock": "GEM"}
RAKEFILE = {"Rakefile": 'require "rake/testtask"\nRake::TestTask.new\ntask default: %i[test lint]'}
LOADER = """ruby -Ilib:test -e 'Dir["test/**/{test_*,*_test}.rb"].sort.each { |file| require "./#{file}" }'"""
UNLOCKED = "(bundle install --local 2> /dev/null || bundle install)"
SETTINGS = {"phpunit.xml.dist": '<phpunit bootstrap="a.php"><testsuite/></phpunit>'}
PHP_TEST = {"tests/ATest.php": "", ".gitignore": ".phpunit.result.cache"}
INSTALL = "composer install --no-interaction --no-progress"
DUMP = "composer dump-autoload --dev --no-interaction"


def composer(version="*", requires=(), **settings):
    required = {"php": "*", "phpstan/phpstan": "*", **dict.fromkeys(requires, "*")}
    required |= {"phpunit/phpunit": version} if version else {}
    return PHP_TEST | {"composer.json": json.dumps({"require-dev": required, **settings})}


def workflow(*commands):
    steps = "".join(f"      - run: {command}\n" for command in commands)
    return {".github/workflows/ci.yml": f"on: push\njobs:\n  build:\n    steps:\n{steps}"}


def checkout_with(project, files):
    for name, text in files.items():
        project.write(name, text)
    project.git("add", ".")
    project.git("commit", "-m", "Add the project")
    return Repository(project.path, real_runtime()).checkout


def shape(id, files, setup, check, marks=()):
    return pytest.param(files, setup, check, id=id, marks=marks)


PHP_LOCKED = composer() | SETTINGS | {"composer.lock": "{}"}
SHAPES = [
    shape("bundler", LOCKED | SPEC, "bundle install", "bundle exec rspec"),
    shape(
        "both",
        LOCKED | SPEC | TEST | RAKEFILE,
        "bundle install",
        "bundle exec rspec && bundle exec rake test",
    ),
    shape("no-task", LOCKED | TEST, "bundle install", f"bundle exec {LOADER}"),
    shape(
        "rails",
        LOCKED | TEST | {"bin/rails": "", "config/application.rb": ""},
        "bundle install",
        "bundle exec rails test",
    ),
    shape("no-ruby-tests", LOCKED, "bundle install", None),
    shape("only-specs", SPEC | {".rspec": ""}, None, "rspec", external),
    shape("only-rakefile", TEST | RAKEFILE, None, "rake test", external),
    shape(
        "rakefile-needs-more",
        TEST | {"Rakefile": f'require "absent"\n{RAKEFILE["Rakefile"]}'},
        None,
        LOADER,
        external,
    ),
    shape("installed-gems", GEMFILE | SPEC, None, "rspec", external),
    shape(
        "missing-gem",
        GEMFILE | SPEC | {"lib/b.rb": 'require "absent"'},
        UNLOCKED,
        "bundle exec rspec",
        external,
    ),
    shape(
        "loads-bundler",
        GEMFILE | SPEC | {"spec/b.rb": 'require "bundler/setup"'},
        UNLOCKED,
        "bundle exec rspec",
    ),
    shape(
        "minitest-specs",
        LOCKED | {"spec/a_spec.rb": 'require "minitest/autorun"'} | RAKEFILE,
        "bundle install",
        "bundle exec rake test",
    ),
    shape(
        "gem-below",
        {f"gem/{name}": text for name, text in (SPEC | {"a.gemspec": ""}).items()},
        None,
        {"gem": "rspec"},
        external,
    ),
    shape(
        "ci-rake",
        LOCKED | TEST | RAKEFILE | workflow("bundle exec rake"),
        "bundle install",
        "bundle exec rake",
    ),
    shape(
        "ci-rspec",
        LOCKED | SPEC | workflow("bin/rspec --format progress --tag fast"),
        "bundle install",
        "bundle exec rspec --tag fast",
    ),
    shape("composer", PHP_LOCKED, INSTALL, "vendor/bin/phpunit"),
    shape("library", composer(requires=["a/b"], config={"bin-dir": "bin"}), INSTALL, "bin/phpunit tests"),
    shape("script", composer(None, scripts={"test": "tester"}), INSTALL, "composer test"),
    shape("only-settings", SETTINGS | {"tests/ATest.php": ""}, "touch .phpunit.result.cache", "phpunit"),
    shape("installed", composer(">=9"), DUMP, "phpunit --bootstrap vendor/autoload.php tests", external),
    shape("other-version", composer("^4.9") | SETTINGS, INSTALL, "vendor/bin/phpunit", external),
    shape("ci-composer", PHP_LOCKED | workflow("composer run-script test"), INSTALL, "composer test"),
    shape(
        "ci-phpunit",
        PHP_LOCKED | workflow("php ./vendor/bin/phpunit --coverage-clover c.xml --testsuite unit"),
        INSTALL,
        "vendor/bin/phpunit --testsuite unit",
    ),
]


@pytest.mark.parametrize(("files", "setup", "check"), SHAPES)
def test_the_commands_follow_the_project(project, files, setup, check):
    detected = detect(checkout_with(project, files))

    assert (detected.setup, detected.check) == (setup, check)
    is_unmanaged = files.keys() & {"Gemfile", "composer.json"} and "install" not in (setup or "")
    gaps = detected.not_covered(detected.tests)
    assert ["(the installed" in gap for gap in gaps] == ([True] if is_unmanaged else [])


def test_what_only_ci_runs_is_a_gap(project):
    others = ["bundle exec rspec --tag $TAG", "bundle exec rubocop", "vendor/bin/phpunit --group $GROUP"]
    detected = detect(checkout_with(project, LOCKED | SPEC | PHP_LOCKED | workflow(*others)))

    assert detected.not_covered(detected.tests) == others


def test_only_the_hosts_of_downloads_are_allowed(project):
    package = {"homepage": "https://home.test", "repositories": [{"url": "https://php.test"}]}
    files = {
        "Gemfile": 'source "https://gems.test" # https://comment.test',
        "composer.json": json.dumps(package),
    }

    found = allowed_hosts.detect(checkout_with(project, files), {})

    assert {host for host in found if ".test" in host} == {"gems.test:443", "php.test:443"}


PHP_CLASS = """<?php
class ATest extends TestCase
{
    public function testPlain(): void
    {
        $this->assertSame(1, one());
    }

    /**
     * @test
     */
    public function annotated(): void
    {
        $this->assertSame(2, two());
    }

    #[Test]
    #[Group('a')]
    public function attributed(): void
    {
        $this->assertTrue(three());
    }
}
"""
EDITS = [
    ("function testPlain", "function plain", Rule.REMOVED, "testPlain"),
    ("public function testPlain", "private function testPlain", Rule.REMOVED, "testPlain"),
    ("     * @test\n", "", Rule.REMOVED, "annotated"),
    ("#[Test]", "// #[Test]", Rule.REMOVED, "attributed"),
    ("$this->assertSame(2", "$this->markTestSkipped();\n$this->assertSame(2", Rule.SKIPPED, "annotated"),
    ("$this->assertSame(1", "return;\n$this->assertSame(1", Rule.SKIPPED, "testPlain"),
    ("#[Group('a')]", "#[RequiresPhp('99')]", Rule.SKIPPED, "attributed"),
]


@pytest.mark.parametrize(("old", "new", "rule", "name"), EDITS)
def test_the_gates_notice_a_php_test_that_is_turned_off(old, new, rule, name):
    change = Change("tests/ATest.php", PHP_CLASS, PHP_CLASS.replace(old, new))

    assert [finding[:3] for finding in removed_or_skipped([change])] == [(rule, change.path, name)]


def test_the_gates_accept_php_tests_that_get_attributes():
    after = PHP_CLASS.replace("/**\n     * @test\n     */", "#[Test]")

    assert not list(removed_or_skipped([Change("tests/ATest.php", PHP_CLASS, after)]))


def ruby_test(*titles):
    examples = "".join(f'  it("{title}") {{ expect({VALUES[title]}).to eq 2 }}\n' for title in titles)
    return f'require "price"\nRSpec.describe "Price" do\n{examples}end\n'


def php_test(*titles):
    methods = "".join(
        f"    function test{title}() {{ $this->assertSame(2, {VALUES[title]}); }}\n" for title in titles
    )
    return f"<?php\nclass PriceTest extends PHPUnit\\Framework\\TestCase {{\n{methods}}}\n"


VALUES = {"Two": "price()", "Known": "0", "Other": "2"}
RUBY_PROJECT = {
    "Gemfile": 'source "https://rubygems.org"\ngem "rspec"',
    "spec/helper.rb": 'require "bundler/setup"',
}
PHP_PROJECT = {
    "composer.json": json.dumps(
        {"require-dev": {"phpunit/phpunit": "*"}, "autoload": {"files": ["price.php"]}}
    )
}


@external
@pytest.mark.parametrize(
    ("files", "source", "code", "test", "tests_of"),
    [
        (RUBY_PROJECT, "lib/price.rb", "def price; %s; end", "spec/price_spec.rb", ruby_test),
        (PHP_PROJECT, "price.php", "<?php function price() { return %s; }", "tests/PriceTest.php", php_test),
    ],
    ids=["ruby", "php"],
)
def test_a_sandboxed_project_lands_only_the_harmless_change(
    project, monkeypatch, files, source, code, test, tests_of
):
    detected = detect(
        checkout_with(project, files | {source: code % 2, test: tests_of("Two", "Known", "Other")})
    )
    workspace = Workspace(setup=detected.setup, env=detected.env)
    target = check_target(project, detected.check, workspace)
    assert len(target.named(Status.FAILED)) == 1, target.parts
    monkeypatch.setattr(landings, "NO_SANDBOX", {"backend": "bubblewrap"})
    finish(project, {"harmless": {source: code % "1 + 1"}})
    land(project, check=detected.check, workspace=workspace, gates=True)
    breaking = {source: code % 3}
    finish(project, {"breaking": breaking, "hiding": breaking | {test: tests_of("Known", "Other")}})

    land(project, check=detected.check, workspace=workspace, gates=True, batch=1)

    assert "1 + 1" in project.git("show", f"main:{source}")
    assert "Two" in outcome(project, "breaking")["why"]
    assert "Removes tests" in outcome(project, "hiding")["why"]
