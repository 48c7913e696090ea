"""Follow every page that has examples."""

import pytest

from tests.system.pages.terminal import ROOT, assert_as_shown

PATTERNS = ("README.md", "examples/README.md", "docs/*/*.md", "tests/system/pages/unlisted/*.md")
# These show fragments from the source, which have their own tests.
GENERATED = [ROOT / f"docs/reference/{name}.md" for name in ("cli", "python", "verbs")]
PAGES = [
    page
    for pattern in PATTERNS
    for page in sorted(ROOT.glob(pattern))
    if page not in GENERATED
    and any(fence in page.read_text() for fence in ("```sh\n", "```python\n", "```text\n"))
]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.relative_to(ROOT).as_posix())
def test_examples_print_what_the_page_shows(page):
    assert_as_shown(page)
