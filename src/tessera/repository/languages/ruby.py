"""Ruby, with Bundler or with the installed gems, and RSpec, Minitest or test-unit."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from tessera.repository.languages.jobs import Job
from tessera.repository.languages.language import CI, Hosts, Language, Observed, Observer, observer_file
from tessera.repository.languages.syntax import STRING, WHOLE, Syntax
from tessera.repository.languages.toolchain import Directory, Toolchain
from tessera.repository.runners.wrappers import Addition

QUERY_SECONDS_MAX: Final = 30
_BUNDLER: Final = "Bundler"
_INSTALLED: Final = "`bundle install` (the installed gems are used)"
_SPEC: Final = r"spec/(.*/)?[^/]*_spec\.rb"
_TEST: Final = r"test/(.*/)?(test_(?!helper\.rb)[^/]*|[^/]*_test)\.rb"
_DECLARES: Final = r"Gemfile(\.lock)?|[^/]+\.gemspec"
_TEST_TASK: Final = r"""TestTask\.(new|create)(?![ (]+[:'"](?!test\b))|\btask[ (]+[:'"]?test\b|\bHoe\.spec"""
# Prints the features that no installed gem provides.
_MISSING: Final = 'puts ARGV.reject { |name| Gem.find_files(name).any? || $".include?("#{name}.rb") }'
_SYNTAX: Final = Syntax(
    files=r"(_(test|spec)|(^|/)(test|spec)_[^/]*)\.rb$",
    comments=r"#.*|^=begin[\s\S]*?^=end|^__END__[\s\S]*",
    test=rf"^[ \t]*(?:def (test_\w+)|[xf]?(?:it|test|specify|scenario)[ (]+({STRING}|(?=\{{)))",
    skip=r"^[ \t]*(?:skip|pending|omit|xit|xspecify|xscenario)\b|\A.*, *:?(?:skip|pending)\b",
    skip_all=r"\bx(?:describe|context)\b|\b(?:describe|context)\b.*, *:?(?:skip|pending)\b",
)
_CI: Final = CI(
    tests=r"rspec( |$)|rake( (test|spec))+$|rails test( |$)",
    spellings=[
        (r"^(bundle exec )?(\./)?(bin/)?(?=(rspec|rake|rails)( |$))", ""),
        (r"^(rspec)( --(force-|no-)?colou?r| (--format|--out|-f|-o)[ =]\S+)+(?= |$)", r"\1"),
        (r"^rspec spec/?$", "rspec"),
    ],
)


def _named(directory: Directory, pattern: str) -> list[str]:
    return sorted(name for name in directory.own_files if re.fullmatch(pattern, name))


def _text(directory: Directory, pattern: str) -> str:
    return "\n".join(map(directory.text, _named(directory, pattern)))


def _detect(directory: Directory) -> Toolchain | None:
    """Return the directory's Ruby toolchain, or None if it has neither a Gemfile nor tests."""
    tests = _named(directory, f"{_SPEC}|{_TEST}")
    if _uses_bundler(directory):
        has_rake = bool(re.search(r"\b(rake|rails)\b", _text(directory, _DECLARES)))
        return _with_bundler(directory, _test_commands(directory, has_rake=has_rake))
    if not tests:
        return None
    has_rake = bool(shutil.which("rake")) and _are_installed(directory, _required(directory, "Rakefile"))
    check = _test_commands(directory, has_rake=has_rake)
    return Toolchain(
        name="Ruby",
        program=check[0].split()[0],
        manifest=directory.first(".rspec", "Rakefile") or tests[0],
        check=check,
        test_commands=("rspec", "rake test", "ruby"),
        gaps=(_INSTALLED,) if "Gemfile" in directory.files else (),
    )


def _with_bundler(directory: Directory, commands: Sequence[str]) -> Toolchain:
    # Without a lock file, Bundler asks the registry even if it has every gem.
    is_locked = "Gemfile.lock" in directory.committed
    return Toolchain(
        name=_BUNDLER,
        program="bundle",
        manifest="Gemfile",
        setup=("bundle install" if is_locked else "(bundle install --local 2> /dev/null || bundle install)",),
        check=tuple(f"bundle exec {command}" for command in commands),
        test_commands=tuple(f"bundle exec {each}" for each in ("rspec", "rake test", "rails test", "ruby")),
        # Unlike BUNDLE_PATH, this leaves the installed gems available.
        env={"GEM_HOME": f"{directory.in_worktree}/vendor/bundle", "BUNDLE_GLOBAL_GEM_CACHE": "true"},
        downloads={"BUNDLE_USER_CACHE": "bundler"},
        registry_files=(".bundle/config",),
        has_tests=bool(commands),
    )


def _uses_bundler(directory: Directory) -> bool:
    """Return True if there is a Gemfile, unless the user works without it, and has all that the tests load.

    Bundler always leaves a lock file. It would also install every linter, for which it needs the registry.
    """
    if "Gemfile" not in directory.files:
        return False
    if directory.text("Gemfile.lock") or not _named(directory, f"{_SPEC}|{_TEST}"):
        return True
    features = _required(directory, r"(lib|spec|test)/.*\.rb")
    if _uses_rspec(directory):
        features.add("rspec/core")
    dependencies = r"""add_(?:runtime_)?dependency\W+([\w-]+)"""
    features.update(re.findall(dependencies, _text(directory, _DECLARES)))
    needs_bundle = features & {"bundler", "bundler/setup"} or "config/application.rb" in directory.files
    return bool(needs_bundle) or not _are_installed(directory, features)


def _required(directory: Directory, pattern: str) -> set[str]:
    """Return what the matching files always load from outside the project."""
    features = re.findall(
        r"""(?m)^require[ (]+['"](\w[\w/-]*)(?:\.rb)?['"]\)? *$""", _text(directory, pattern)
    )
    own = {name.partition("/")[2].removesuffix(".rb") for name in _named(directory, r"(lib|spec|test)/.*")}
    return set(features) - own


def _are_installed(directory: Directory, features: Iterable[str]) -> bool:
    """Return True if Ruby can load all `features`. It is asked outside the project, which could choose it."""
    command = ["ruby", "-e", _MISSING, *sorted(features)]
    try:
        missing = subprocess.check_output(  # noqa: S603 - the names are plain words
            command, cwd=directory.path.anchor, stderr=subprocess.DEVNULL, timeout=QUERY_SECONDS_MAX
        )
    except (OSError, subprocess.SubprocessError):
        return False
    return not missing.strip()


def _uses_rspec(directory: Directory) -> bool:
    """Return True if the project has specs, and they are not Minitest's."""
    if not _named(directory, _SPEC):
        return False
    specs = _text(directory, r"spec/.*\.rb")
    return ".rspec" in directory.files or "rspec" in specs.lower() or "minitest" not in specs


def _test_commands(directory: Directory, *, has_rake: bool) -> tuple[str, ...]:
    """Return the commands that run all tests, without `bundle exec`."""
    rspec = ("rspec",) if _uses_rspec(directory) else ()
    others = _named(directory, _TEST if rspec else f"{_SPEC}|{_TEST}")
    if not others:
        return rspec
    if {"bin/rails", "config/application.rb"} <= {*directory.files}:
        return (*rspec, "rails test")
    if has_rake and re.search(_TEST_TASK, directory.text("Rakefile")):
        return (*rspec, "rake test")
    roots = sorted({name.partition("/")[0] for name in others})
    globs = {"spec": '"spec/**/*_spec.rb"', "test": '"test/**/{test_*,*_test}.rb"'}
    script = f'Dir[{", ".join(globs[root] for root in roots)}].sort.each {{ |file| require "./#{{file}}" }}'
    return (*rspec, f"ruby -I{':'.join(['lib', *roots])} -e '{script}'")


def _follow(toolchain: Toolchain, directory: Directory, jobs: Sequence[Job]) -> Toolchain:
    """Return a toolchain with CI's test commands, which run through Bundler if the standard ones do."""
    if toolchain.name != _BUNDLER:  # the Rakefile may need gems that are not installed
        return CI(tests=r"rspec( |$)").adopt(toolchain, jobs) if toolchain.check == ("rspec",) else toolchain
    default_tests = re.search(r"\bdefault\b.*\b(test|spec)", directory.text("Rakefile"))
    commands = CI(tests=f"{_CI.tests}|rake$") if default_tests else _CI
    plain = replace(toolchain, check=tuple(each.removeprefix("bundle exec ") for each in toolchain.check))
    adopted = commands.adopt(plain, jobs)
    return replace(adopted, check=tuple(f"bundle exec {each}" for each in adopted.check))


def _observe(command: Observed) -> Observer:
    name = "tessera_observer.rb"
    files = {name: observer_file("ruby.rb")}
    directory = str(command.directory)
    if not re.search(r"\s", directory):
        return Observer(files, [Addition("RUBYOPT", f"-r{directory}/{name}", " ")])
    # RUBYOPT has no quoting.
    return Observer(
        files, [Addition("RUBYLIB", directory, os.pathsep), Addition("RUBYOPT", f"-r{name}", " ")]
    )


LANGUAGE: Final = Language(
    name="Ruby",
    manifests=r"Gemfile|[^/]+\.gemspec|\.rspec",
    sources=r"\.rb$",
    programs="bundle|rake|rspec|rails|ruby",
    detect=_detect,
    ci=CI(
        tests=_CI.tests,
        linters=r"(bundle exec )?(rubocop|standardrb)\b|rake$",
        spellings=_CI.spellings,
        follow=_follow,
    ),
    hosts=Hosts(
        registries={"Gemfile": ["rubygems.org", "index.rubygems.org"]},
        downloads={"Gemfile": r"(?m)^[ \t]*source\b[^#\n]*", "Gemfile.lock": "remote: .*"},
    ),
    observe=_observe,
    syntaxes=[_SYNTAX],
    settings={r"Rakefile|\.rspec|\.?rubocop(\.(?!py|md)[\w.]+)?": WHOLE},
)
