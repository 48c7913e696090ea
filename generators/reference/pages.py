"""The list of generated reference pages."""

from __future__ import annotations

from pathlib import Path

from generators.reference import (
    cli_page,
    errors_page,
    http_page,
    python_api,
    settings_pages,
    states_page,
    verb_pages,
)
from generators.writing import ROOT

REFERENCE = ROOT / "docs" / "reference"


def files() -> dict[Path, str]:
    """Return every generated page, by path."""
    return {
        REFERENCE / "states.md": states_page.page(),
        REFERENCE / "errors.md": errors_page.page(),
        REFERENCE / "verbs.md": verb_pages.verbs(),
        REFERENCE / "answers.md": verb_pages.answers(),
        REFERENCE / "python.md": python_api.page(),
        REFERENCE / "cli.md": cli_page.page(),
        REFERENCE / "http.md": http_page.page(),
        REFERENCE / "swarm-toml.md": settings_pages.swarm_toml(),
        REFERENCE / "environment.md": settings_pages.environment_variables(),
    }
