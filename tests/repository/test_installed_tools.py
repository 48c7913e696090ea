"""Tools and libraries that are installed in the usual places work in the sandbox, without credentials."""

import os

import pytest

from tessera.repository.sandbox import toolchains
from tests.support.team.sandbox_worktrees import prepared, script

READABLE = (
    *(".gem/ruby/3.3.0/gems/a/a.rb", ".local/share/gem/ruby/3.3.0/gems/a/a.rb", ".rvm/rubies/3/lib/a.rb"),
    *(".rubies/ruby-3.3/lib/a.rb", "gems/gems/a/a.rb", ".config/composer/vendor/a/a.php"),
    *("composer/vendor/autoload.php", "maven/bin/mvn", "maven/boot/a.jar", "prefix/share/a/a-config.cmake"),
    *(".local/include/a.h", "zlib/include/zlib.h", "jdk/lib/modules"),
)
HIDDEN = (
    *(".gem/credentials", ".local/share/gem/credentials", ".config/composer/auth.json", "composer/auth.json"),
    *(".gradle/gradle.properties", ".local/share/diary", "other/.git/HEAD", "other/build/liba.so"),
)


@pytest.mark.external
def test_installations_are_readable_and_their_credentials_are_not(project, tmp_path, monkeypatch):
    home = tmp_path / "someone"
    for name in (*READABLE, *HIDDEN, "jdk/bin/java", "composer/vendor/bin/tool"):
        script(home / name, "echo text")
    (alternatives := tmp_path / "alternatives").mkdir()
    (alternatives / "java").symlink_to(home / "jdk/bin/java")
    monkeypatch.setattr(toolchains, "_ALTERNATIVES", alternatives)
    variables = {
        "HOME": home,
        "PATH": f"{home}/composer/vendor/bin:{os.environ['PATH']}",
        "GEM_HOME": home / "gems",
        "GEM_PATH": "",
        "MAVEN_HOME": home / "maven",
        "GRADLE_HOME": home / ".gradle",
        "CMAKE_PREFIX_PATH": f"{home}/prefix:{home}/.local",
        "PKG_CONFIG_PATH": home / "zlib/lib/pkgconfig",
        "LIBRARY_PATH": home / "other/build",
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, str(value))
    workspaces, worktree = prepared(project)
    launcher = workspaces.launcher(worktree)
    names = " ".join((*READABLE, *HIDDEN))

    readable = launcher.run(f"cd {home}; grep -ls text {names}", timeout=500)
    writable = launcher.run(f"cd {home}; for f in {names}; do test -w $f && echo $f; done", timeout=500)
    gems = launcher.run('mkdir "$GEM_HOME" && test -d ~/.gem/ruby/3.3.0 && echo "$GEM_PATH"', timeout=500)
    workspaces.release(worktree)

    assert readable.output.split() == list(READABLE)
    assert writable.output == ""
    assert gems.output == f"{home}/gems:"


def test_the_selected_xcode_and_playwrights_browsers_are_readable(tmp_path, monkeypatch):
    names = ("Xcode-beta.app/Contents/Developer", "Xcode_16.app/Contents/Developer", "Other.app")
    for name in (*names, "home/Library/Caches/ms-playwright", "home/Library/Caches/other"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "link").symlink_to(tmp_path / names[0])
    monkeypatch.setattr(toolchains, "_XCODE_LINKS", (str(tmp_path / "link"),))
    env = toolchains.passed_variables({"DEVELOPER_DIR": str(tmp_path / names[1])}, ())

    found = toolchains.find(env, tmp_path / "home")

    inside = {str(path.relative_to(tmp_path)) for path in found if path.is_relative_to(tmp_path)}
    assert inside == {"Xcode-beta.app", "Xcode_16.app", names[1], "home/Library/Caches/ms-playwright"}
