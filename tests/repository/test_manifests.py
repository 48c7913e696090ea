"""Which changes count as changes of a project's dependencies."""

import pytest

from tessera.repository.git.checkout import Checkout
from tessera.repository.workspace import manifests

pytestmark = pytest.mark.costly

CHANGED = {
    "web/package.json": ('{"name": "a"}', '{"name": "a", "devDependencies": {"b": "1"}}'),
    "pyproject.toml": ("[project]\ndependencies = []", "[project]\ndependencies = ['b']"),
    "Cargo.toml": ("", "[target.unix.dependencies]\nb = '1'"),
    "composer.json": ('{"require-dev": {"b": "1"}}', "not JSON"),
    "package-lock.json": ('{"packages": {"b": 1}}', '{"packages": {"b": 2}}'),
    **dict.fromkeys(("requirements/dev.txt", "go.mod", "uv.lock", "Gemfile", "App.csproj"), ("a", "b")),
}
UNCHANGED = {
    "package.json": (
        '{"dependencies": {"b": "1"}}',
        '{"dependencies": {"b":"1"}, "scripts": {"depend": "a"}}',
    ),
    "api/pyproject.toml": ("", "[tool.ruff]\nline-length = 80"),
    "requirements.md": ("a", "b"),
}


def test_only_changed_dependencies_are_reported(project):
    files = CHANGED | UNCHANGED
    for version in (0, 1):
        for name, texts in files.items():
            (project.path / name).parent.mkdir(exist_ok=True)
            project.write(name, texts[version])
        project.git("add", *files)
        project.git("commit", "--quiet", "-m", "Edit")

    assert manifests.with_changed_dependencies(Checkout(project.path).git, "HEAD^", "HEAD") == sorted(CHANGED)
