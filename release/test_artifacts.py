"""Check the metadata and contents of the sdist and the wheel that `release.build` made."""

from __future__ import annotations

import email
import re
import subprocess
import tarfile
import zipfile
from datetime import date

from markdown_it import MarkdownIt

from release.artifacts import NAME, WHEEL
from release.build import OUTPUT, UV, git
from tessera.core.names import VERSION

SDIST = OUTPUT / f"{NAME}.tar.gz"
TWINE = "twine>=6.1"


def sources() -> set[str]:
    return set(git("ls-tree", "-r", "--name-only", "HEAD", "src").splitlines())


def test_the_changelog_starts_with_this_version_and_its_date() -> None:
    # Only an empty "Unreleased" section may come first.
    changelog = git("show", "HEAD:CHANGELOG.md").replace("## Unreleased\n\n## ", "## ")
    heading = re.findall(r"(?m)^## (.*)", changelog)[0]
    dated = re.fullmatch(rf"{re.escape(VERSION)} \((\d{{4}}-\d\d-\d\d)\)", heading)

    assert dated, f"the first heading must be '## {VERSION} (YYYY-MM-DD)'"
    date.fromisoformat(dated[1])


def test_the_metadata_is_valid() -> None:
    subprocess.run([UV, "tool", "run", "--quiet", TWINE, "check", "--strict", SDIST, WHEEL], check=True)


def test_the_description_has_no_relative_links() -> None:
    with zipfile.ZipFile(WHEEL) as wheel:
        metadata = email.message_from_string(wheel.read(f"{NAME}.dist-info/METADATA").decode())
    html = MarkdownIt("commonmark").enable("table").render(metadata.get_payload())
    targets = re.findall(r'<[^>]*\b(?:href|src)="([^"]*)"', html)

    assert "<h1>Tessera</h1>" in html
    assert [target for target in targets if not re.match(r"https?://|mailto:", target)] == []


def test_the_wheel_has_exactly_the_committed_sources() -> None:
    with zipfile.ZipFile(WHEEL) as wheel:
        names = set(wheel.namelist())

    assert f"{NAME}.dist-info/licenses/LICENSE" in names
    assert {f"src/{name}" for name in names if not name.startswith(f"{NAME}.dist-info/")} == sources()


def test_the_sdist_has_exactly_what_a_build_needs() -> None:
    with tarfile.open(SDIST) as sdist:
        names = {member.name.removeprefix(f"{NAME}/") for member in sdist if member.isfile()}
    beside = {"LICENSE", "PKG-INFO", "README.md", "pyproject.toml", "setup.cfg"}

    assert {name for name in names if ".egg-info/" not in name} == sources() | beside
