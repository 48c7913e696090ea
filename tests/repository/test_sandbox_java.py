"""In a sandbox, Java finds its directories, and Maven and Gradle reach their repositories."""

import os
import pwd
import shutil
import subprocess
from pathlib import Path

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import CHECK_WORKTREE
from tessera.repository.sandbox import allowed_hosts, java, java_downloads, package_settings, user_database
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.workspace.workspaces import Workspaces
from tests.repository import mock_internet
from tests.support.team.sandbox_worktrees import prepared

SETTINGS = """\
<?xml version="1.0" encoding="UTF-8"?>
<settings xmlns="http://maven.apache.org/SETTINGS/1.0.0">
  <localRepository>/elsewhere</localRepository>
  <servers><server><id>ours</id><username>me</username><password>a-dummy-secret</password></server></servers>
  <proxies><proxy><host>proxy.test</host><port>1</port><password>a-dummy-secret</password></proxy></proxies>
  <mirrors><mirror>
    <id>ours</id><mirrorOf>*</mirrorOf><url>https://me:a-dummy-secret@mirror.test/maven2</url>
  </mirror></mirrors>
  <profiles><profile><id>signing</id><properties><name>a-dummy-secret</name></properties></profile></profiles>
</settings>
"""
PARENT = "<groupId>org.sample</groupId><artifactId>parent</artifactId><version>1</version>"
GRADLE_BUILD = """\
repositories { mavenCentral() }
configurations { sample }
dependencies { sample "org.sample:parent:1@pom" }
println "resolved ${configurations.sample.singleFile.name}"
"""


def pom(content):
    return f"<project><modelVersion>4.0.0</modelVersion>{content}<packaging>pom</packaging></project>"


@pytest.fixture
def home(tmp_path, monkeypatch):
    (tmp_path / "user/.m2").mkdir(parents=True)
    monkeypatch.setenv("HOME", str(tmp_path / "user"))
    return tmp_path / "user"


@pytest.fixture
def internet(tmp_path, monkeypatch):
    with mock_internet.serving(tmp_path) as server:
        server.maven["org/sample/parent/1/parent-1.pom"] = pom(PARENT).encode()
        for name in ("http_proxy", "https_proxy", "no_proxy"):
            monkeypatch.setenv(name, server.env[name])
        store = tmp_path / "trust/store"
        store.parent.mkdir()
        keytool = Path(shutil.which("java")).resolve().with_name("keytool")
        trust = [keytool, "-importcert", "-noprompt", "-storepass", "public", "-keystore", store]
        subprocess.run([*trust, "-file", server.env["SSL_CERT_FILE"]], check=True, capture_output=True)
        server.trust = f"-Djavax.net.ssl.trustStore={store} -Djavax.net.ssl.trustStorePassword=public"
        yield server


def run_in_new_worktree(project, internet, name, command, hosts=()):
    repository = Repository(project.path, real_runtime())
    settings = config.Workspace(env={"JAVA_TOOL_OPTIONS": f"{internet.trust} -XX:TieredStopAtLevel=1"})
    allowed_hosts.remember(repository.checkout, settings, repository.clone.state)
    read = (str(Path.home().parent / "trust"),)
    sandbox = Sandbox.open(config.Sandbox(backend="bubblewrap", read=read, hosts=hosts), print)
    workspaces = Workspaces(repository, settings, print, sandbox)
    worktree = repository.worktrees.add(name, repository.local_target())
    workspaces.prepare(worktree)
    try:
        result = workspaces.launcher(worktree).run(command, timeout=500)
    finally:
        workspaces.release(worktree)
    assert result.ok, result.output
    return result.output


@pytest.mark.external
@pytest.mark.parametrize(("backend", "read"), [("bubblewrap", ()), ("bubblewrap", ("/",)), ("landlock", ())])
def test_java_writes_to_its_home_and_temporary_directories(project, backend, read):
    source = """class Main { public static void main(String[] words) throws Exception {
        java.io.File.createTempFile("any", null);
        new java.io.File(System.getProperty("user.home"), "written").createNewFile();
    } }"""
    project.commit("Main.java", source)
    repository = Repository(project.path, real_runtime())
    sandbox = Sandbox.open(config.Sandbox(backend=backend, network="open", read=read), print)
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    launcher = Workspaces(repository, config.Workspace(), print, sandbox).launcher(worktree)

    result = launcher.run("java Main.java && ls ~/written", timeout=500)

    assert result.ok, result.output
    assert ("Picked up" in result.output) == (backend == "landlock" or bool(read))


@pytest.mark.external
def test_java_accepts_any_path_in_its_options():
    path = """/a "b" c's"""
    env = os.environ | java.directory_variables({"JAVA_TOOL_OPTIONS": "-Down=1"}, Path(path), "/t mp")
    argv = ["java", "-XshowSettings:properties", "-version"]
    output = subprocess.run(argv, env=env, capture_output=True, text=True, check=True).stderr
    assert {f"user.home = {path}", "java.io.tmpdir = /t mp", "own = 1"} <= set(
        map(str.strip, output.split("\n"))
    )


def test_the_user_database_has_a_user_from_another_source(tmp_path, monkeypatch):
    etc = tmp_path / "etc"
    etc.mkdir()
    (etc / "passwd").write_text("daemon:x:1:1::/:/bin/false\n")
    (etc / "nsswitch.conf").write_text("passwd:  sss files\nhosts: dns\n")
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)

    mounts = user_database.mounts(tmp_path, Path("/private home"), etc)

    own = f"user{os.getuid()}:x:{os.getuid()}:{os.getgid()}:user{os.getuid()}:/private home:/bin/sh"
    assert {mount.place.name: mount.source.read_text() for mount in mounts} == {
        "passwd": f"{own}\ndaemon:x:1:1::/:/bin/false\n",
        "nsswitch.conf": "passwd: files sss files\nhosts: dns\n",
    }
    assert user_database.mounts(tmp_path, Path("/a:b"), etc) == []


@pytest.mark.external
def test_maven_downloads_from_the_users_mirror_once_and_without_the_login(project, home, internet):
    (home / package_settings.MAVEN).write_text(SETTINGS)
    project.commit("pom.xml", pom(f"<parent>{PARENT}</parent><artifactId>app</artifactId>"))

    run_in_new_worktree(project, internet, CHECK_WORKTREE, "mvn -B validate && ! grep -rs a-dummy-secret ~/")
    assert internet.reached == {"mirror.test"}
    run_in_new_worktree(project, internet, "later", "mvn -B --offline validate")


@pytest.mark.external
@pytest.mark.parametrize(("granted", "password"), [("~/.m2/settings.xml", "a-dummy-secret"), ("~/.m2", None)])
def test_maven_gets_the_proxy_and_only_a_granted_login(project, home, granted, password):
    (home / package_settings.MAVEN).write_text(SETTINGS)
    workspaces, worktree = prepared(project, {"read": (granted,)})

    output = workspaces.launcher(worktree).run("cat ~/.m2/settings.xml", timeout=500).output

    settings = package_settings.parse_xml(output)
    assert settings.findtext("servers/server/password") == password
    assert [host.text for host in settings.iterfind("proxies/proxy/host")] == ["127.0.0.1"]
    assert (home / package_settings.MAVEN).read_text() == SETTINGS


@pytest.mark.external
@pytest.mark.slow
def test_gradle_and_its_wrapper_download_through_the_proxy(project, home, internet):
    internet.maven["gradle-0.zip"] = b"The wrapper downloads this, and then fails to unpack it."
    project.commit("settings.gradle", "")
    project.commit("build.gradle", GRADLE_BUILD)
    hosts = ("repo.maven.apache.org", "gradle.test")
    command = (
        "gradle wrapper --no-validate-url --gradle-distribution-url https://gradle.test/maven2/gradle-0.zip"
    )

    output = run_in_new_worktree(project, internet, CHECK_WORKTREE, f"{command} && ! ./gradlew", hosts)
    assert "resolved parent-1.pom" in output
    assert internet.reached == set(hosts)
    later = "gradle --offline help && ls ~/.gradle/wrapper/dists/gradle-0/*/gradle-0.zip"
    assert "resolved parent-1.pom" in run_in_new_worktree(project, internet, "later", later)


def test_only_releases_from_servers_reach_a_later_sandbox(tmp_path, home):
    origins = {
        "downloaded/1": "a.jar>central=",
        "installed/1": "a.jar>=",
        "overwritten/1": "a.jar>central=\na.jar>=",
        "from-the-project/1": "a.jar>lib=",
        "changing/1-SNAPSHOT": "a.jar>central=",
    }
    for name, origin in origins.items():
        directory = tmp_path / "first/.m2/repository" / name
        directory.mkdir(parents=True)
        (directory / "_remote.repositories").write_text(f"#A comment\n{origin}\n")
        (directory / "a.jar").write_text(name)
    later = tmp_path / "later"
    later.mkdir()

    java_downloads.keep(tmp_path, tmp_path / "first", home)
    java_downloads.provide(tmp_path, later)

    assert [path.read_text() for path in later.rglob("*.jar")] == ["downloaded/1"]
