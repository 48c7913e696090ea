"""Build the documentation site with Zensical. Run it with `make site`.

Pages link to files outside docs/, and those links must work both in the repository and on the site. The
build therefore works on a copy: it follows the links from the navigation, puts each outside file under
`repository/`, and adjusts the links. A linked file that is not Markdown becomes a page that shows its text.
"""

from __future__ import annotations

import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent
CONFIG = DOCS / "zensical.toml"
MERMAID = ROOT / ".venv" / "mermaid"  # installed by the Makefile
_ICON = ROOT / "src/tessera/server/pages/static/icon.svg"
_OUTSIDE = "repository/"
_PICTURES = (".png", ".svg", ".webp")
# Code is matched first, so that what looks like a link inside it is left alone.
_CODE_OR_LINK = re.compile(r"^ *(```+).*?^ *\1$|`[^`\n]*`|\]\((?P<path>[^)\s#:]+)(?=[)#])", re.M | re.S)
_NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n"


def build(destination: Path) -> None:
    """Replace `destination` with the site. Raise `CalledProcessError` if Zensical reports any problem."""
    pages, pictures = _collect()
    with tempfile.TemporaryDirectory() as directory:
        source = Path(directory, "source")
        _write(source, {name: _for_zensical(name, text) for name, text in pages.items()})
        for path in (*pictures, DOCS / "site.css", _ICON):
            (source / _site_path(path)).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, source / _site_path(path))
        shutil.copytree(MERMAID, source / "assets" / "mermaid")
        shutil.copy(CONFIG, directory)
        subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=directory, check=True)
        shutil.rmtree(destination, ignore_errors=True)
        shutil.move(Path(directory, "html"), destination)
    _write(destination, {**pages, "llms.txt": _llms_txt(pages)})


@cache
def navigation() -> dict[str, str]:
    """Return the title of each page's innermost section, by the page's path on the site."""
    return dict(_entries(_project()["nav"], "Overview"))


def _project() -> dict[str, Any]:
    return dict(tomllib.loads(CONFIG.read_text(encoding="utf-8"))["project"])


def _entries(items: list[Any], section: str) -> Iterator[tuple[str, str]]:
    for item in items:
        [(title, target)] = item.items() if isinstance(item, dict) else [("", item)]
        yield from _entries(target, title) if isinstance(target, list) else [(target, section)]


def _collect() -> tuple[dict[str, str], set[Path]]:
    """Return the Markdown of every page that the navigation leads to, and the pictures on those pages."""
    pending = [
        ROOT / name.removeprefix(_OUTSIDE) if name.startswith(_OUTSIDE) else DOCS / name
        for name in navigation()
    ]
    pages, pictures = {}, set()
    while pending:
        path = pending.pop()
        if path.suffix in _PICTURES:
            pictures.add(path)
        elif _site_path(path) not in pages:
            pages[_site_path(path)], targets = _relinked(path)
            pending += targets
    return pages, pictures


def _site_path(path: Path) -> str:
    """Return the path that a file or directory of the repository has in the site's source."""
    if path.suffix in (".md", ".css", *_PICTURES) and path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    name = _OUTSIDE + path.relative_to(ROOT).as_posix()
    return name if path.suffix in (".md", *_PICTURES) else f"{name}.md"


def _relinked(path: Path) -> tuple[str, list[Path]]:
    """Return a page's Markdown with its links adjusted for the site, and the targets of those links."""
    targets = []

    def adjust(match: re.Match[str]) -> str:
        if match["path"] is None:
            return match[0]
        target = (path.parent / match["path"]).resolve()
        if not target.exists():
            raise FileNotFoundError(
                f"{path.relative_to(ROOT)} links to {match['path']}, which does not exist"
            )
        targets.append(target / "README.md" if (target / "README.md").exists() else target)
        return "](" + posixpath.relpath(_site_path(targets[-1]), posixpath.dirname(_site_path(path)) or ".")

    return _CODE_OR_LINK.sub(adjust, _markdown(path)), targets


def _markdown(path: Path) -> str:
    """Return a Markdown file's text, or a page that shows another file or lists a directory."""
    title = f"# `{path.relative_to(ROOT).as_posix()}`\n\n"
    if path.is_dir():
        names = sorted(child.name for child in path.iterdir() if not child.name.startswith((".", "_")))
        return title + "".join(
            f"- [`{name}`]({path.name}/{name})\n" if (path / name).is_file() else f"- `{name}/`\n"
            for name in names
        )
    text = path.read_text(encoding="utf-8")
    if path.suffix == ".md":
        return text
    return f"{title}`````{path.suffix.removeprefix('.') or 'text'}\n{text.rstrip()}\n`````\n"


def _for_zensical(name: str, text: str) -> str:
    """Add what only the HTML version of a page needs."""
    if "```mermaid" in text:  # the theme would otherwise load Mermaid from a CDN
        text += f'\n<script src="{"../" * name.count("/")}assets/mermaid/dist/mermaid.tiny.js"></script>\n'
    return text if name in navigation() else _NOT_SEARCHED + text


def _llms_txt(pages: Mapping[str, str]) -> str:
    """Return an index in the format of llmstxt.org, with each page's title and first sentence."""
    project = _project()
    sections: dict[str, list[str]] = {}
    for name, section in navigation().items():
        title, _, body = pages[name].removeprefix("# ").partition("\n")
        summary = _first_sentence(body)
        sections.setdefault(section, []).append(f"- [{title}]({name})" + (f": {summary}" if summary else ""))
    parts = [f"# {project['site_name']}", f"> {project['site_description']}"]
    parts += [f"## {section}\n\n" + "\n".join(lines) for section, lines in sections.items()]
    return "\n\n".join(parts) + "\n"


def _first_sentence(body: str) -> str:
    """Return the first sentence of the text before a page's first section, without links."""
    introduction = re.sub(r"```.*?```", "", body, flags=re.S).partition("\n## ")[0]
    paragraph = re.search(r"^\n([\w`\[*].*?)(?:\n\n|\Z)", introduction, re.M | re.S)
    text = re.sub(r"\[([^\]]*)\]\([^)]*\)|\*\*", r"\1", " ".join(paragraph[1].split())) if paragraph else ""
    return re.sub(r":$", ".", re.split(r"(?<=\.) (?=[A-Z`])", text)[0])


def _write(directory: Path, files: Mapping[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    build(ROOT / "build" / "site")
    sys.stdout.write("To read it: python3 -m http.server --bind 127.0.0.1 --directory build/site\n")
