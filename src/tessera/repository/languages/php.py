"""PHP, with Composer or with an installed PHPUnit."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from tessera.agent_programs.record import table
from tessera.repository.languages.jobs import Job
from tessera.repository.languages.language import CI, Hosts, Language, Observed, Observer, observer_file
from tessera.repository.languages.syntax import RETURNS, STRING, WHOLE, Syntax
from tessera.repository.languages.toolchain import Directory, Toolchain
from tessera.repository.runners.wrappers import Addition

QUERY_SECONDS_MAX: Final = 30
_SETTINGS: Final = ("phpunit.xml", "phpunit.dist.xml", "phpunit.xml.dist")  # in PHPUnit's order
_PHPUNIT: Final = "phpunit/phpunit"
_RUNNERS: Final = {"pestphp/pest": "pest", _PHPUNIT: "phpunit", "symfony/phpunit-bridge": "simple-phpunit"}
# Requirements that tests do not load from `vendor`: the platform, and tools.
_NOT_LOADED: Final = re.compile(
    r"[^/]*$|phpunit/|.*(phpstan|psalm|phan|sniffer|cs-fixer|phpcs|coding-standard|lint|rector|coveralls"
    r"|infection|phpbench|phpmd|security-advisories)"
)
_OBSERVERS: Final = ("prepend.php", "phpunit.php", "phpunit_events.php", "phpunit_listener.php")
_INSTALLED: Final = "`composer install` (the installed PHPUnit is used)"
_SCAN: Final = "PHP_INI_SCAN_DIR"
_SYNTAX: Final = Syntax(
    files=r"Test\.php$",
    comments=r"(?://|#(?!\[)).*|/\*(?!(?:(?!\*/)[\s\S])*@(?:test|requires)\b)[\s\S]*?\*/",
    test=r"(?:^[ \t]*#\[.*\n){0,9}^[ \t]*(?:"
    r"(?:final )?(?:public )?function (test\w*)"
    r"|(?:/\*\*(?:(?!\*/)[\s\S])*?@test\b[\s\S]*?\*/|#\[(?:.*\W)?Test\b)[^;]*?"
    r"(?<!private )(?<!protected )function (\w+)"
    rf"|(?:it|test)\(({STRING}))",
    skip=rf"\bmarkTest(?:Skipped|Incomplete)\b|#\[(?:.*\W)?Requires\w+|->(?:skip|todo)\(|{RETURNS}",
    skip_all=r"@requires\b.*|^#\[(?:.*\W)?Requires\w+|^abstract class \w+Test\b"
    r"|function setUp\w*\([^}]*\bmarkTest(?:Skipped|Incomplete)",
)
_CI: Final = CI(
    tests=r"(simple-)?phpunit( |$)|pest( |$)|composer tests?$",
    spellings=[
        (r"^(XDEBUG_MODE=\S+ )?(php )?(\./)?(vendor/bin/)?(?=((simple-)?phpunit|pest)( |$))", ""),
        (r"^composer (run(-script)? )?(?=tests?$)", "composer "),
        (r" --(coverage-(clover|cobertura|html|php|xml)|log-junit)[ =]\S+", ""),
        (r" --(coverage-text|no-coverage|testdox|colors(=\w+)?)(?= |$)", ""),
        (r" (-c|--configuration)[ =](\./)?phpunit\.(xml|dist\.xml|xml\.dist)(?= |$)", ""),
    ],
)


def _detect(directory: Directory) -> Toolchain | None:
    """Return the directory's PHP toolchain, or None without `composer.json` and PHPUnit's settings."""
    manifest = directory.first("composer.json", *_SETTINGS)
    if manifest is None:
        return None
    package = directory.json("composer.json")
    if manifest == "composer.json" and not _needs_only_phpunit(directory, package):
        return _with_composer(directory, package)
    autoloads = manifest == "composer.json" and shutil.which("composer") is not None
    autoloader = ["composer dump-autoload --dev --no-interaction"] if autoloads else []
    check = _test_command(directory, "phpunit", "vendor/autoload.php" if autoloads else None)
    return Toolchain(
        name="PHPUnit",
        program="phpunit",
        manifest=manifest,
        setup=(*autoloader, *_result_cache(directory)),
        check=check,
        test_commands=("phpunit",),
        gaps=(_INSTALLED,) if manifest == "composer.json" else (),
        has_tests=bool(check),
    )


def _with_composer(directory: Directory, package: dict[str, Any]) -> Toolchain:
    required = _requirements(package)
    settings = table(package, "config")
    vendor = settings.get("vendor-dir", "vendor")
    runner = next((program for name, program in _RUNNERS.items() if name in required), None)
    program = f"{settings.get('bin-dir', f'{vendor}/bin')}/{runner}" if runner else "phpunit"
    if not runner and "test" in table(package, "scripts"):
        check: tuple[str, ...] = ("composer test",)
    else:
        check = _test_command(directory, program, None if runner else f"{vendor}/autoload.php")
    return Toolchain(
        name="Composer",
        program="composer",
        manifest="composer.json",
        setup=(
            "composer install --no-interaction --no-progress",
            *(_result_cache(directory) if check else ()),
        ),
        check=check,
        test_commands=(program, "composer test"),
        env={"COMPOSER_PROCESS_TIMEOUT": "0"},  # the check has its own limit
        downloads={"COMPOSER_CACHE_DIR": "composer"},
        registry_files=(".config/composer/auth.json", ".composer/auth.json"),
        has_tests=bool(check),
    )


def _requirements(package: dict[str, Any]) -> dict[str, Any]:
    return table(package, "require") | table(package, "require-dev")


def _needs_only_phpunit(directory: Directory, package: dict[str, Any]) -> bool:
    """Return True if the user has never let Composer install, and has a PHPUnit that is all the tests need.

    `composer install` would fetch it again, with every linter, for which it needs the registry.
    """
    required = _requirements(package)
    if directory.text("composer.lock") or _PHPUNIT not in required:
        return False
    return all(map(_NOT_LOADED.match, required)) and _has_phpunit(directory, str(required[_PHPUNIT]))


def _has_phpunit(directory: Directory, constraint: str) -> bool:
    """Return True if PHPUnit is installed, in a major version that `constraint` allows."""
    try:
        output = subprocess.check_output(
            ["phpunit", "--version"],  # noqa: S607 - the user's own
            cwd=directory.path.anchor,  # the project could choose another PHP
            stderr=subprocess.DEVNULL,
            timeout=QUERY_SECONDS_MAX,
        )
    except (OSError, subprocess.SubprocessError):
        return False
    version = re.search(rb"PHPUnit (\d+)", output)
    if version is None:
        return False
    major = int(version[1])
    if oldest := re.fullmatch(r">= ?(\d+)[\d.]*|\*", constraint):
        return major >= int(oldest[1] or 0)
    return str(major) in re.findall(r"(?<![\d.<])\d+", constraint)


def _test_command(directory: Directory, program: str, autoloader: str | None) -> tuple[str, ...]:
    """Return the command that runs all tests, if any. An installed PHPUnit needs the `autoloader`."""
    settings = directory.text(directory.first(*_SETTINGS) or "")
    words = [program]
    if autoloader and "bootstrap=" not in settings:
        words += ["--bootstrap", autoloader]
    tests = [name for name in directory.own_files if not name.startswith("vendor/")]
    if "<testsuite" in settings:
        has_tests = any(re.search(r"(?i)test.*\.php$|\.phpt$", name) for name in tests)
        return (shlex.join(words),) if has_tests else ()
    roots = sorted({name.partition("/")[0] for name in tests if name.endswith("Test.php")})
    return tuple(shlex.join([*words, root]) for root in roots)


def _result_cache(directory: Directory) -> list[str]:
    """Return the command that keeps PHPUnit's cache out of commits, as it does all that the setup creates."""
    is_ignored = re.search(r"phpunit\b.*(cache|\*)|\*\.cache", directory.text(".gitignore"))
    return [] if is_ignored else ["touch .phpunit.result.cache"]


def _follow(toolchain: Toolchain, _: Directory, jobs: Sequence[Job]) -> Toolchain:
    """Return a toolchain with CI's test commands, which start the same PHPUnit as the standard one."""
    if any("--bootstrap" in command for command in toolchain.check):  # CI's command would lack that
        return toolchain
    # Composer's scripts look for PHPUnit in `vendor`.
    commands = _CI if toolchain.name == "Composer" else CI(tests=r"phpunit( |$)")
    location = toolchain.test_commands[0].rpartition("/")[0]
    plain = replace(toolchain, check=tuple(each.removeprefix(f"{location}/") for each in toolchain.check))
    adopted = commands.adopt(plain, jobs)
    check = (each if each.startswith("composer") else os.path.join(location, each) for each in adopted.check)
    return replace(adopted, check=tuple(check))


def _observe(command: Observed) -> Observer:
    """Set `auto_prepend_file` in the last directory of settings that PHP reads."""
    prepend = re.sub(r'[\\"$]', r"\\\g<0>", str(command.directory / "prepend.php"))
    files = {name: observer_file(name) for name in _OBSERVERS}
    files["php/observer.ini"] = os.fsencode(f'auto_prepend_file = "{prepend}"\n')
    default = "" if _SCAN in command.env else os.pathsep  # an empty entry stands for PHP's own directory
    addition = Addition(_SCAN, f"{default}{command.directory / 'php'}", os.pathsep)
    return Observer(files, [addition], comes_last=True)


LANGUAGE: Final = Language(
    name="PHP",
    manifests=r"composer\.json|phpunit\.(xml|dist\.xml|xml\.dist)",
    sources=r"\.php$",
    programs="composer|php|phpunit|pest",
    detect=_detect,
    ci=CI(
        tests=_CI.tests,
        linters=r"\S*\b(phpstan|psalm|phpcs|php-cs-fixer)\b",
        spellings=_CI.spellings,
        follow=_follow,
    ),
    hosts=Hosts(
        registries={"composer.json": ["repo.packagist.org"]},
        downloads={"composer.lock": r'"(?:dist|source)":\s*\{[^}]*'},
        tables={"composer.json": ["repositories"]},
    ),
    observe=_observe,
    syntaxes=[_SYNTAX],
    tests_are_functions=True,
    settings={r"phpunit\.(xml.*|dist\.xml)": WHOLE},
)
