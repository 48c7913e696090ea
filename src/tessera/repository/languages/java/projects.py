"""Recognize Maven and Gradle projects, their commands in CI, and the hosts that they download from."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from tessera.repository.languages.jobs import Job
from tessera.repository.languages.language import CI, Hosts
from tessera.repository.languages.toolchain import Directory, Toolchain

_SETTINGS: Final = ("settings.gradle.kts", "settings.gradle")
_BUILDS: Final = ("build.gradle.kts", "build.gradle")
_TEST_SOURCE: Final = re.compile(
    r"(^|/)(tests?|\w+Test)/(.*/)?[^/]+\.(java|kt|groovy|scala)$|Tests?\.(java|kt)$"
)
_MAVEN: Final = r"mvn(?= |$)"
_GRADLE: Final = r"gradle(?= |$)"
_MAVEN_NOISE: Final = (
    r"clean|-[BVeU]|-ntp|--(batch-mode|show-version|errors|update-snapshots|no-transfer-progress|quiet)"
    r"|(-f|--file)[ =](\./)?pom\.xml|-D(style\.color|org\.slf4j)\S*"
)
_GRADLE_NOISE: Final = (
    r"clean|-[isS]|--((no-)?(daemon|build-cache)|(full-)?stacktrace|info|quiet|scan|console[ =]\w+)"
)
# These run no tests, or need a key, a service or settings that only CI has.
_UNSUITABLE: Final = (
    r"(?i:skipTests|test\.skip|(\b|-P)sign|sonar|coveralls|jib|docker)| (-x|--exclude-task) \S*(test|check)\b"
    r"| (-s|--settings)\b"
)
_CENTRAL: Final = ("repo.maven.apache.org", "repo1.maven.org")
_GRADLE_FILES: Final = " ".join((*_SETTINGS, *_BUILDS))
_REPOSITORIES: Final = "(?:pluginR|r)epositories>"


def detect(directory: Directory) -> Toolchain | None:
    """Return the directory's Maven or Gradle toolchain. With both, a wrapper script decides."""
    manifest = directory.first(*_SETTINGS, *_BUILDS)
    prefers_gradle = manifest and "gradlew" in directory.files and "mvnw" not in directory.files
    if "pom.xml" in directory.files and not prefers_gradle:
        return _maven(directory)
    return _gradle(directory, manifest) if manifest else None


def _maven(directory: Directory) -> Toolchain:
    has_wrapper = {"mvnw", ".mvn/wrapper/maven-wrapper.properties"} <= set(directory.files)
    program = "./mvnw" if has_wrapper else "mvn"
    modules = ["."]
    for module in modules:  # the list grows with their own modules
        text = re.sub(r"(?s)<!--.*?-->", "", directory.text(f"{module}/pom.xml"))
        names = re.findall(r"<module>\s*([^<]*?)(?:/pom\.xml)?\s*</module>", text)
        paths = dict.fromkeys(posixpath.normpath(f"{module}/{name}") for name in names)
        modules += [path for path in paths if path not in modules and f"{path}/pom.xml" in directory.files]
    toolchain = Toolchain(
        name="Maven",
        program="java" if has_wrapper else "mvn",
        manifest="pom.xml",
        test_commands=(f"{program} test", f"{program} -B test", f"{program} -q test", f"{program} compile"),
        registry_files=(".m2/settings.xml",),
        covers=(*modules[1:], *(f"{module}/src/**" for module in modules)),
    )
    return _with_check(toolchain, directory, f"{program} -B test", f"{program} -B compile")


def _gradle(directory: Directory, manifest: str) -> Toolchain:
    has_wrapper = {"gradlew", "gradle/wrapper/gradle-wrapper.jar"} <= set(directory.files)
    program = "./gradlew" if has_wrapper else "gradle"
    separate = tuple(f"{path}/" for name in _SETTINGS for path in directory.holding(name))
    inner = [path for name in (*_BUILDS, "pom.xml") for path in directory.holding(name)]
    members = [path for path in inner if manifest in _SETTINGS and not f"{path}/".startswith(separate)]
    toolchain = Toolchain(
        name="Gradle",
        program="java" if has_wrapper else "gradle",
        manifest=manifest,
        test_commands=(f"{program} test", f"{program} check", f"{program} build"),
        registry_files=(".gradle/gradle.properties",),
        home_scripts=(".gradle/init.d", ".gradle/init.gradle", ".gradle/init.gradle.kts"),
        covers=(*members, "buildSrc"),
    )
    return _with_check(toolchain, directory, f"{program} test", f"{program} assemble")


def _with_check(toolchain: Toolchain, directory: Directory, test: str, build: str) -> Toolchain:
    """Add the check. There is no setup, because both tools download what each command needs."""
    if any(map(_TEST_SOURCE.search, directory.own_files)):
        return replace(toolchain, check=(test,))
    gap = "any tests: the project has none, so the check only compiles"
    return replace(toolchain, check=(build,), has_tests=False, gaps=(gap,))


def _follow(toolchain: Toolchain, directory: Directory, jobs: Sequence[Job]) -> Toolchain:
    """Adopt CI's commands. A wrapper script that was committed on Windows is not executable."""
    program = toolchain.check[0].split()[0]
    needs_shell = program.startswith("./") and not os.access(directory.path / program, os.X_OK)
    start = f"bash {program}" if needs_shell else program
    same_tool = _MAVEN if toolchain.name == "Maven" else _GRADLE
    adopted = CI(tests=f"(?={same_tool}){IN_CI.tests}", partial=IN_CI.partial).adopt(toolchain, jobs)
    check = (f"{start} {command.partition(' ')[2]}" for command in adopted.check)
    return replace(adopted, check=tuple(dict.fromkeys(check)))


def _without(words: str, program: str) -> tuple[str, str]:
    """Return a spelling that removes `words` from the commands of one program, and keeps all others."""
    return rf"^((?!{program}).+)| (?:{words})(?= |$)", r"\1"


IN_CI: Final = CI(
    tests=rf"(?!.*(?:{_UNSUITABLE}))"
    rf"({_MAVEN}.* (test|package|verify|install)"
    rf"|{_GRADLE}.* (\S*:)?(?!assemble|compile)(\w*[tT]ests?|check|build))( |$)",
    partial=r" (-pl|--projects|-Dtest|--tests)\b| \S*:\w+",
    spellings=[
        (r"^(?:(?:ba)?sh )?(?:\./)?(mvn|gradle)w\b", r"\1"),
        _without(_MAVEN_NOISE, _MAVEN),
        _without(_GRADLE_NOISE, _GRADLE),
        (rf"^({_MAVEN})", r"\1 -B"),
    ],
    follow=_follow,
)
HOSTS: Final = Hosts(
    registries={
        "pom.xml": _CENTRAL,
        _GRADLE_FILES: (*_CENTRAL, "plugins.gradle.org", "plugins-artifacts.gradle.org"),
        "gradle-wrapper.properties": ("services.gradle.org", "github.com"),  # the first redirects
    },
    downloads={  # not the repositories to which the project is published
        "pom.xml": rf"(?s)<url>[^<]*(?=(?:(?!<{_REPOSITORIES}).)*?</{_REPOSITORIES})",
        _GRADLE_FILES: r"(?s)\bpublishing\s*\{.*?\n\}|(\bmaven\s*(?:\{[^}]*|\([^)]*))",
        "maven-wrapper.properties": r"(?m)^\w+Url=.*",
    },
)
