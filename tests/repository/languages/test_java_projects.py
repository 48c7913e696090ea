"""Maven and Gradle projects are set up without questions, and their changes go through the merge queue."""

import functools
import http.server
import os
import shutil
import threading

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository.config import Workspace
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox import allowed_hosts
from tessera.team.setup.detection import detect
from tests.landing.target_runs import check_target
from tests.repository.languages.java_projects import (
    LIBRARIES,
    QUICK_JVM,
    junit_class,
    junit_pom,
    parent_pom,
    pom,
)
from tests.support.team import landings
from tests.support.team.landings import finish, land, outcome

TEST = {"a/src/test/java/shop/TaxTest.java": ""}
MAVEN = TEST | {"pom.xml": parent_pom("a"), "a/pom.xml": pom("a"), "a/src/it/one/pom.xml": pom("one")}
GRADLE = {"settings.gradle.kts": "", "a/build.gradle.kts": "", "a/src/test/kotlin/Specs.kt": ""}
MVNW = {"mvnw": "", ".mvn/wrapper/maven-wrapper.properties": ""}
GRADLEW = {"gradlew": "", "gradle/wrapper/gradle-wrapper.jar": ""}
PRICE = "src/main/java/shop/Price.java"


def workflow(*commands):
    steps = "".join(f"      - run: {command}\n" for command in commands)
    return {".github/workflows/ci.yml": f"on: push\njobs:\n  build:\n    steps:\n{steps}"}


def checkout_with(project, files):
    for name, text in files.items():
        project.write(name, text).chmod(0o644 if text == "from Windows" else 0o755)
    project.git("add", ".")
    project.git("commit", "-m", "Add the project")
    return Repository(project.path, real_runtime()).checkout


CHECKS = {
    "modules": (MAVEN, "mvn -B test"),
    "mvnw": (MAVEN | MVNW, "./mvnw -B test"),
    "kotlin": (GRADLE, "gradle test"),
    "gradlew-beside-a-pom": (MAVEN | GRADLE | GRADLEW, "./gradlew test"),
    "not-executable": (GRADLE | GRADLEW | {"gradlew": "from Windows"}, "bash ./gradlew test"),
    "no-tests": ({"pom.xml": pom("a")}, "mvn -B compile"),
    "ci-package": (MAVEN | workflow("mvn -B package --file pom.xml"), "mvn -B package"),
    "ci-profile": (MAVEN | workflow("mvn --batch-mode -ntp clean verify -Pall"), "mvn -B verify -Pall"),
    "ci-unsuitable": (
        MAVEN
        | workflow(
            "mvn install -DskipTests", "mvn verify deploy", "mvn verify gpg:sign", "mvn verify -Psign"
        ),
        "mvn -B test",
    ),
    "ci-gradle": (
        GRADLE
        | GRADLEW
        | workflow("./gradlew build -x test", "./gradlew clean build --no-daemon", "./gradlew publish"),
        "./gradlew build",
    ),
}


@pytest.mark.parametrize(("files", "check"), CHECKS.values(), ids=CHECKS)
def test_the_check_is_detected(project, files, check):
    assert detect(checkout_with(project, files)).check == check


def test_only_the_hosts_of_downloads_are_allowed(project, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    maven = """<url>https://home.test</url>
        <repositories><repository><id>a</id><url>https://maven.test</url></repository></repositories>
        <distributionManagement><repository><url>https://upload.test</url></repository></distributionManagement>"""
    gradle = """repositories { maven { url = uri("https://gradle.test") } }
publishing {
    repositories { maven { url = uri("https://upload.test") } }
}"""

    found = allowed_hosts.detect(
        checkout_with(project, {"pom.xml": pom("a", maven), "build.gradle": gradle}), {}
    )

    assert {host for host in found if ".test" in host} == {"maven.test:443", "gradle.test:443"}
    assert {"repo.maven.apache.org:443", "plugins.gradle.org:443"} <= set(found)


def test_without_a_sandbox_the_check_cannot_use_an_installed_module(project, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in (
        "org/sample/a",
        "org/sample/removed",
        "org/sample/other-project",
        "org/library/b",
        "junit/c",
    ):
        (tmp_path / ".m2/repository" / name).mkdir(parents=True)
        (tmp_path / ".m2/repository" / name / "maven-metadata-local.xml").touch()
    checkout_with(project, MAVEN | {"removed/pom.xml": pom("removed")})
    project.git("rm", "-r", "removed")
    project.git("commit", "-m", "Remove a module")

    result = check_target(project, 'cd "${MAVEN_OPTS##*=}" && find -L . -name "*.xml"', Workspace())

    found = {os.path.dirname(line) for line in result.parts[0].output.split()}
    assert found == {"./org/sample/other-project", "./org/library/b", "./junit/c"}


@pytest.fixture
def mirror(tmp_path, monkeypatch):
    """Serve the libraries, and name that server in the user's settings."""
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=LIBRARIES / "maven-repo")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        entry = f"<id>ours</id><mirrorOf>*</mirrorOf><url>http://127.0.0.1:{server.server_port}</url>"
        (tmp_path / "user/.m2").mkdir(parents=True)
        settings = f"<settings><mirrors><mirror>{entry}</mirror></mirrors></settings>"
        (tmp_path / "user/.m2/settings.xml").write_text(settings)
        monkeypatch.setenv("HOME", str(tmp_path / "user"))
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield
        server.shutdown()


def price(value):
    return f"package shop;\nclass Price {{ static int get() {{ return {value}; }} }}"


@pytest.mark.external
@pytest.mark.usefixtures("mirror")
def test_a_sandboxed_maven_project_lands_only_the_harmless_change(project, monkeypatch):
    test = "src/test/java/shop/PriceTest.java"
    source = junit_class("PriceTest", isTwo="Assert.assertEquals(2, Price.get());")
    check = detect(checkout_with(project, {"pom.xml": junit_pom("a"), PRICE: price(2), test: source})).check
    monkeypatch.setattr(landings, "NO_SANDBOX", {"backend": "bubblewrap"})
    workspace = Workspace(env={"JAVA_TOOL_OPTIONS": QUICK_JVM})
    finish(project, {"harmless": {PRICE: price("1 + 1")}})
    land(project, check=check, workspace=workspace)
    finish(project, {"breaking": {PRICE: price(3)}})

    land(project, check=check, workspace=workspace)

    assert "1 + 1" in project.git("show", f"main:{PRICE}")
    assert f"{test}::PriceTest::isTwo" in outcome(project, "breaking")["why"]


@pytest.mark.external
@pytest.mark.slow
def test_a_sandboxed_gradle_project_rejects_a_breaking_change(project, monkeypatch):
    test = "src/test/java/shop/PriceTest.java"
    files = {
        "build.gradle": f"""apply plugin: 'java'
            repositories {{ flatDir {{ dirs '{LIBRARIES}/java' }} }}
            dependencies {{ testImplementation ':junit4', ':hamcrest' }}""",
        "gradlew": f'#!/bin/sh\nexec {shutil.which("gradle")} "$@"',
        PRICE: price(2),
        test: junit_class("PriceTest", isTwo="Assert.assertEquals(2, Price.get());"),
    }
    check = detect(checkout_with(project, GRADLEW | files)).check
    monkeypatch.setattr(landings, "NO_SANDBOX", {"backend": "bubblewrap", "read": (str(LIBRARIES),)})
    finish(project, {"breaking": {PRICE: price(3)}})

    land(project, check=check, workspace=Workspace(env={"JAVA_TOOL_OPTIONS": QUICK_JVM}))

    why = outcome(project, "breaking")["why"]
    assert f"{test}::PriceTest::isTwo" in why
    assert "expected:<2> but was:<3>" in why
