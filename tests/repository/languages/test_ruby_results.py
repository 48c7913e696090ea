"""RSpec, Minitest and test-unit report each test, however they are started, and pass over known failures."""

import pytest

from tests.repository.languages.observed import Observed, statuses

pytestmark = pytest.mark.external

# Passes only if neither the test nor a runner that it starts is observed.
UNSEEN = """\
raise "seen" if [ENV.to_h, defined?(Bundler) && Bundler.original_env].to_s.include?("tessera-tests")
    system(RbConfig.ruby, "-e", 'require "minitest/autorun"; describe("Inner") { it("fails") { flunk } }')"""
SPEC = f"""\
RSpec.describe "Sums" do
  it "is good" do
    {UNSEEN}
  end
  it("is bad: \\"é😀\\"") {{ expect(1).to eq 2 }}
  xit("is later") {{}}
  it("is expected to fail") {{ pending; raise "no" }}
  context(Object.new) do
    it {{ expect(rand).to be < 1 }}
    it {{ expect(rand).to be > 1 }}
  end
  context "without a server" do
    before(:context) {{ raise "no server" }}
    it("connects") {{}}
  end
  include_examples "a number"
end
"""
RSPEC = {
    ".rspec": "--require ./spec/shared --order rand",
    "spec/shared.rb": 'RSpec.shared_examples("a number") { it("is shared") {} }',
    "spec/sums_spec.rb": SPEC,
    "Gemfile": 'source "https://rubygems.org"\ngem "rspec"\ngem "rake"',
    "Rakefile": 'require "rspec/core/rake_task"\nRSpec::Core::RakeTask.new(:spec)',
}
SPECS = {
    "spec/sums_spec.rb::Sums::is good": "passed",
    'spec/sums_spec.rb::Sums::is bad: "é😀"': "failed",
    "spec/sums_spec.rb::Sums::is later": "skipped",
    "spec/sums_spec.rb::Sums::is expected to fail": "skipped",
    "spec/sums_spec.rb::Sums::#<Object>::(unnamed)": "passed",
    "spec/sums_spec.rb::Sums::#<Object>::(unnamed) #2": "failed",
    "spec/sums_spec.rb::Sums::without a server::connects": "failed",
    "spec/sums_spec.rb::Sums::is shared": "passed",
}
MINITEST = {
    "test/sums_test.rb": f"""\
require "minitest/autorun"
class SumsTest < Minitest::Test
  parallelize_me!
  def test_good
    {UNSEEN}
  end
  def test_bad; assert_equal 1, 2; end
  def test_later; skip; end
end
describe "Specs" do
  it("repeats") {{}}
  it("repeats") {{ raise "no server" }}
end
""",
    "Rakefile": 'require "rake/testtask"\nRake::TestTask.new { |task| task.pattern = "test/*_test.rb" }',
    "Makefile": ".PHONY: test\ntest:\n\truby test/sums_test.rb",
    # Like Rails, this loads the tests itself, and its plugin interrupts the run at the first failure.
    "bin/rails": """\
require "minitest/autorun"
class FailFast < Minitest::AbstractReporter
  def record(result); raise Interrupt if result.failure && !result.skipped? && ENV["FAIL_FAST"]; end
end
def Minitest.plugin_rails_init(_); reporter << FailFast.new; end
Minitest.extensions << "rails"
require "./test/sums_test"
""",
}
MINITESTS = {
    "test/sums_test.rb::SumsTest::test_good": "passed",
    "test/sums_test.rb::SumsTest::test_bad": "failed",
    "test/sums_test.rb::SumsTest::test_later": "skipped",
    "test/sums_test.rb::Specs::repeats": "passed",
    "test/sums_test.rb::Specs::repeats #2": "failed",
}
TEST_UNIT = {
    "test/sums_test.rb": f"""\
require "test/unit"
class SumsTest < Test::Unit::TestCase
  def test_good
    {UNSEEN}
  end
  def test_bad; assert_equal 1, 2; end
  def test_later; omit; end
  test("needs a server") {{ raise "no server" }}
end
"""
}
TEST_UNITS = {
    "test/sums_test.rb::SumsTest::test_good": "passed",
    "test/sums_test.rb::SumsTest::test_bad": "failed",
    "test/sums_test.rb::SumsTest::test_later": "skipped",
    "test/sums_test.rb::SumsTest::needs a server": "failed",
}


def failing(expected):
    return [name for name, status in expected.items() if status == "failed"]


@pytest.mark.parametrize(
    ("files", "command", "expected"),
    [
        (RSPEC, "rspec", SPECS),
        (RSPEC, "bundle install --local && bundle exec rake spec", SPECS),
        (MINITEST, "make test", MINITESTS),
        (MINITEST, "rake test", MINITESTS),
        (MINITEST, "ruby bin/rails", MINITESTS),
        (TEST_UNIT, "ruby -w test/sums_test.rb", TEST_UNITS),
    ],
    ids=["rspec", "bundler", "make", "rake", "rails", "test-unit"],
)
def test_a_runner_continues_past_known_failures_only(tmp_path, files, command, expected):
    project = Observed(tmp_path, files)

    partly = project.run(command, failing(expected)[1:])
    known = project.run(f"{command} && echo continued", failing(expected))

    assert statuses(partly) == statuses(known) == expected
    assert len(known.tests) == len(expected)
    assert partly.code
    assert (known.code, known.output.split()[-1]) == (0, "continued")
    assert any("no server" in test.error for test in known.tests)
    assert not any("tessera_observer" in test.error for test in known.tests)
    assert "rspec" not in command or "tessera_observer" not in partly.output
    assert "tessera_observer.rb:" not in "".join(
        line for line in known.output.split("\n") if "warning" in line
    )


@pytest.mark.parametrize(
    ("files", "command", "expected"),
    [
        (RSPEC, "rspec --fail-fast", SPECS),
        (MINITEST, "FAIL_FAST=1 ruby bin/rails", MINITESTS),
        (TEST_UNIT, "ruby test/sums_test.rb --stop-on-failure", TEST_UNITS),
    ],
    ids=["rspec", "rails", "test-unit"],
)
def test_a_known_failure_does_not_end_a_run_that_fails_fast(tmp_path, files, command, expected):
    result = Observed(tmp_path, files).run(command, failing(expected))

    assert (result.code, statuses(result)) == (0, expected)


@pytest.mark.parametrize(
    "code",
    [
        'require "missing"',
        'RSpec.configure { |config| config.after(:suite) { raise "late" } }',
        'RSpec.describe("Hook") { after(:context) { raise "late" }; it("passes") {} }',
        'RSpec.describe("Quits") { it("early") { RSpec.world.wants_to_quit = true } }',
        "at_exit { exit 2 }",  # as SimpleCov does below its minimum
    ],
)
def test_known_failures_hide_no_other_error_of_rspec(tmp_path, code):
    result = Observed(tmp_path, RSPEC | {"spec/other_spec.rb": code}).run("rspec", failing(SPECS))

    assert result.code
    assert not result.unreadable


def test_known_failures_hide_no_error_after_minitests_run(tmp_path):
    files = MINITEST | {"test/z_test.rb": "Minitest.after_run { exit 2 }"}

    assert Observed(tmp_path, files).run("rake test", failing(MINITESTS)).code


@pytest.mark.parametrize(
    ("code", "command"),
    [
        ('RSpec.describe("A") { it("a") { exit } }', "rspec a.rb"),
        ('require "minitest/autorun"; describe("A") { it("a") { exit!(0) } }', "ruby a.rb"),
        ('require "minitest/autorun"; describe("A") { it("a") { raise Interrupt } }', "ruby a.rb"),
        ('require "test/unit"; class A < Test::Unit::TestCase; test("a") { exit }; end', "ruby a.rb"),
    ],
)
def test_an_exit_in_the_middle_is_noticed(tmp_path, code, command):
    [problem] = Observed(tmp_path, {"a.rb": code}).run(command).unreadable

    assert "in the middle" in problem


@pytest.mark.parametrize(
    "command", ["rspec -e nothing", "rspec --dry-run", "ruby -r minitest/autorun -e 1", "rake test"]
)
def test_a_run_without_tests_has_not_passed(tmp_path, command):
    result = Observed(tmp_path, RSPEC | {"Rakefile": MINITEST["Rakefile"]}).run(command)

    assert (result.code, result.ran_no_test) == (0, True)


def test_other_programs_and_the_users_options_are_left_alone(tmp_path):
    (tmp_path / "a directory").mkdir()  # RUBYOPT cannot name it
    test = 'require "minitest/autorun"; describe("A") { it("a") { print ENV["RUBYOPT"], ENV["RUBYLIB"] } }'
    project = Observed(tmp_path / "a directory", {"a.rb": test}, {"RUBYOPT": "-W1", "RUBYLIB": "lib"})

    other = project.run("""rspec --version && ruby -e 'exit $".grep(/json/).empty?'""")
    tests = project.run("ruby a.rb")

    assert (other.code, other.tests) == (0, None)
    assert statuses(tests) == {"a.rb::A::a": "passed"}
    assert "-W1lib" in tests.output
