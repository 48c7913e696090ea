"""Check the docs: generated pages are current, links resolve, and examples run."""

from __future__ import annotations

import re
from pathlib import Path

import msgspec
import pytest

import tessera
from generators import GENERATORS, stale_files
from generators.reference.python_api import members
from generators.reference.settings_pages import described_fields
from tessera.cli.common import environment

ROOT = Path(__file__).parents[3]
FOLDERS = ("docs", "benchmarks", "conformance", "examples", "deploy", "interop", "src", "tests")
PAGES = sorted([*ROOT.glob("*.md"), *(page for name in FOLDERS for page in (ROOT / name).rglob("*.md"))])


@pytest.mark.parametrize("generator", GENERATORS)
def test_generated_files_are_up_to_date(generator: str) -> None:
    stale = [str(path.relative_to(ROOT)) for path in stale_files(generator)]

    assert stale == [], "run `make generate`"


def test_setting_without_a_description_is_rejected() -> None:
    """`make generate`, and so the test above, fails for a setting that its class's docstring omits."""

    class Section(msgspec.Struct):
        """A section.

        Attributes:
            described: A setting.
        """

        described: int
        forgotten: int

    with pytest.raises(ValueError, match=r"Section: .* differ in: forgotten$"):
        described_fields(Section)


def test_references_cover_every_variable_and_public_name() -> None:
    """The generated pages omit no environment variable, and nothing that the package exports."""
    variables = set(
        re.findall(r"^\| `TESSERA_(\w+)`", (ROOT / "docs/reference/environment.md").read_text(), re.M)
    )
    names = set(
        re.findall(r"^## `tessera\.(?:\w+\.)?(\w+)`", (ROOT / "docs/reference/python.md").read_text(), re.M)
    )

    assert environment.every_name() - variables == environment.INTERNAL
    assert set(tessera.__all__) - names == {"__version__"}
    assert "background" in dict(members(tessera.App))  # a decorated method


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_resolve(page: Path) -> None:
    """Every link to a file or a heading of the repository has a target."""
    text = re.sub(r"```.*?```", "", page.read_text(encoding="utf-8"), flags=re.DOTALL)
    broken = []
    for target in re.findall(r"\]\(([^)\s]+)\)", text):
        if re.match(r"https?://|mailto:", target):
            continue
        name, _, anchor = target.partition("#")
        path = (page.parent / name).resolve() if name else page
        if not path.exists() or (anchor and path.suffix == ".md" and anchor not in headings(path)):
            broken.append(target)

    assert broken == []


def test_code_names_decisions_that_exist() -> None:
    """Every link from the code to a design decision resolves, and every decision page is linked."""
    pages = {page.name: headings(page) for page in (ROOT / "docs" / "decisions").glob("*.md")}
    targets = {f"{page}#{heading}" for page, found in pages.items() for heading in found} | pages.keys()
    code = [path for path in (ROOT / "src").rglob("*.*") if path.suffix in {".py", ".sql"}]
    named = {
        name
        for path in code
        for name in re.findall(r"docs/decisions/([\w.#-]+\w)", path.read_text(encoding="utf-8"))
    }

    assert named - targets == set()
    assert pages.keys() - {name.partition("#")[0] for name in named} == {"README.md"}


@pytest.mark.parametrize("package", ["claims", "messages", "wake"])
def test_package_readme_lists_every_module(package: str) -> None:
    """A package's README lists all of its modules."""
    folder = ROOT / "src" / "tessera" / package
    modules = {path.stem for path in folder.glob("*.py")} - {"__init__"}
    named = set(re.findall(r"`(\w+)(?:\.py)?`", (folder / "README.md").read_text(encoding="utf-8")))

    assert modules - named == set()


def test_architecture_lists_every_package() -> None:
    """The architecture page shows the top-level packages and those of the team, and names real files."""
    page = (ROOT / "docs/architecture.md").read_text(encoding="utf-8")
    tree = re.findall(r"^    (\w+)/ ", page.partition("Outside the package")[0], re.MULTILINE)
    assert set(tree) == {path.parent.name for path in ROOT.glob("src/tessera/*/__init__.py")}
    for path in ROOT.glob("src/tessera/team/*/__init__.py"):
        assert f"`{path.parent.name}`" in page
    named = re.findall(r"`(?!src/)(\w+/[\w/.]*)`", page)
    assert [name for name in named if not (ROOT / "src/tessera" / name).exists()] == []


def test_glossary_is_in_order() -> None:
    """The terms in each section of the glossary are sorted and unique."""
    page = (ROOT / "docs" / "reference" / "glossary.md").read_text(encoding="utf-8")
    _, guides, specification = page.lower().split("\n## ")
    for section in (guides, specification):
        words = re.findall(r"^- \*\*([^*]+)\*\*: ", section, re.MULTILINE)

        assert words
        assert words == sorted(set(words))


@pytest.mark.parametrize(
    ("term", "guide"),
    [
        *(
            (term, "guides/retries")
            for term in ("retry", "backoff", "dead letter", "at-least-once", "idempotency")
        ),
        ("deduplicate", "guides/tasks"),
        ("rate limit", "guides/limits"),
        ("concurrency", "guides/limits"),
        ("cron", "guides/schedules"),
    ],
)
def test_common_terms_lead_to_their_guide(term: str, guide: str) -> None:
    """A search for a standard term finds the guide, and the guide's row in the index."""
    link = f"{guide}.md"
    index = (ROOT / "docs/index.md").read_text(encoding="utf-8")
    [row] = [line for line in index.splitlines() if line.startswith("|") and link in line]

    assert term in row
    assert term in (ROOT / "docs" / link).read_text().lower()


@pytest.mark.parametrize("section", ["tutorials", "guides", "explanations", "reference"])
def test_index_lists_every_page(section: str) -> None:
    index = (ROOT / "docs/index.md").read_text(encoding="utf-8")
    listed = set(re.findall(rf"\({section}/([\w-]+\.md)", index))

    assert listed == {page.name for page in ROOT.glob(f"docs/{section}/*.md")}


def headings(page: Path) -> set[str]:
    """Return a page's heading anchors, as GitHub generates them."""
    titles = re.findall(r"^#+ (.+)$", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("guide", ["alerts", "retention", "service", "steps", "transactions"])
def test_pages_that_released_messages_name_still_exist(guide: str) -> None:
    assert (ROOT / f"docs/guides/{guide}.md").exists()


def test_every_conformance_file_is_described() -> None:
    listed = re.findall(
        r"(?m)^\| `(test_\w+\.py)`", (ROOT / "conformance/README.md").read_text(encoding="utf-8")
    )
    assert sorted(listed) == sorted(path.name for path in (ROOT / "conformance").rglob("test_*.py"))


def test_a_nested_field_has_its_own_description() -> None:
    """A child's `after` is not the cursor of the same name."""
    rows = re.findall(
        r"^\| `after` \| list .*",
        (ROOT / "docs/reference/verbs.md").read_text(encoding="utf-8"),
        re.MULTILINE,
    )
    assert any("earlier children" in row for row in rows)
    assert all("earlier children" in row or "must end" in row for row in rows)
