"""Check that the installed package contains everything that a clone has, and declares its needs."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

from packaging.requirements import Requirement
from packaging.version import Version

from release.build import description, web_url
from tessera.core.system import install_hints

ROOT = Path(__file__).parents[3]
PACKAGE = ROOT / "src" / "tessera"
FOR_USERS = ("alerts", "hedera", "otel", "postgres", "pydantic-ai")


def requirements() -> list[str]:
    """Return the requirements of the package and of the extras that are meant for users."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    return project["dependencies"] + [item for name in FOR_USERS for item in extras[name]]


def test_every_file_is_packaged() -> None:
    """Every non-Python file, such as SQL, templates and styles, is listed as package data."""
    with (ROOT / "pyproject.toml").open("rb") as file:
        patterns = tomllib.load(file)["tool"]["setuptools"]["package-data"]["tessera"]
    packaged = {path for pattern in patterns for path in PACKAGE.glob(pattern)}
    files = {path for path in PACKAGE.rglob("*") if path.is_file() and "__pycache__" not in path.parts}
    beside = {path for path in files if path.suffix != ".py" and path.name != "README.md"}

    assert beside
    assert sorted(str(path.relative_to(PACKAGE)) for path in beside - packaged) == []


def test_dependencies_have_no_upper_bounds() -> None:
    """Every range is open upwards, and includes the version that the tests use."""
    tested = dict(re.findall(r"(?m)^(\S+)==(\S+)", (ROOT / "constraints.txt").read_text().lower()))
    tested = {name.replace("_", "-"): version for name, version in tested.items()}
    for requirement in map(Requirement, requirements()):
        if requirement.marker and not requirement.marker.evaluate():
            continue
        version = Version(tested[requirement.name])

        assert version in requirement.specifier, requirement
        assert [clause.operator for clause in requirement.specifier] == [">="], requirement


def test_installation_hints_match_the_extras() -> None:
    """An error names a dependency with the same range as its extra, and never Tessera itself."""
    hints = [text for name, text in vars(install_hints).items() if name.startswith("HOW_TO_GET_")]
    named = {requirement for hint in hints for requirement in re.findall(r"'(.*?)'", hint)}

    assert named - {text.partition(";")[0] for text in requirements()} == {"httpx[socks]"}
    assert [path for path in PACKAGE.rglob("*.py") if b"tessera-swarm[" in path.read_bytes()] == []


def test_the_description_links_to_the_repository_or_nowhere() -> None:
    readme = "![A](a.png)[`b`](docs/b.md#c) [d](#d) [e](https://example.org) `f[0](g)`\n```\nh[0](i)\n```"
    unchanged = " [e](https://example.org) `f[0](g)`\n```\nh[0](i)\n```"
    url = web_url("https://bot:token@example.org/team/tessera.git")

    assert url == "https://example.org/team/tessera"
    assert web_url("git@example.org:team/tessera.git") is None
    assert description(readme, None, "abc") == f"`b` d{unchanged}"
    assert description(readme, url, "abc") == (
        f"![A]({url}/raw/abc/a.png)[`b`]({url}/blob/abc/docs/b.md#c) "
        f"[d]({url}/blob/abc/README.md#d){unchanged}"
    )
