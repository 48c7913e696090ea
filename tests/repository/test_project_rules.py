"""Which of a commit's rules for agents apply to a change."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tessera.repository.agent_rules import project_rules
from tessera.repository.git.command import Git

LINK = "-> "


def committed(root: Path, files: dict[str, str]) -> Git:
    """Commit `files` in a new repository. A text such as "-> x" makes a link."""
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        if text.startswith(LINK):
            (root / name).symlink_to(text.removeprefix(LINK))
        else:
            (root / name).write_text(text)
    script = "git init -q; git add -Af; git -c user.name=a -c user.email=a@b.c commit -qm all"
    subprocess.run(["sh", "-ec", script], cwd=root, check=True)
    return Git(root / ".git")


def quoted(git: Git, *paths: str, program: str = "") -> list[str]:
    return [rule.path for rule in project_rules.read(git, "HEAD", paths, program=program).quoted]


@pytest.mark.parametrize(
    "name",
    [
        *("AGENTS.md", "AGENTS.override.md", "CLAUDE.local.md", "GEMINI.md", "QWEN.md", "CONTEXT.md"),
        *(".claude/CLAUDE.md", ".claude/rules/a/b.md", ".cursor/rules/a.mdc", ".cursorrules"),
        ".gemini/styleguide.md",
    ],
)
def test_a_file_applies_to_its_directory(tmp_path: Path, name: str) -> None:
    names = [f"{directory}{name}" for directory in ("", "src/", "src/pay/", "src/payroll/")]
    git = committed(tmp_path, {each: f"Rule of {each}" for each in names})

    rules = project_rules.read(git, "HEAD", ["src/pay/tax.py"])

    assert [rule.path for rule in rules.quoted] == names[:3]
    assert rules.elsewhere == (names[3],)


def test_imports_are_followed_through_cycles_and_links_but_not_out_of_git(tmp_path: Path) -> None:
    (tmp_path / "outside.md").write_text("Private.")
    files = {
        "CLAUDE.md": "-> docs/main.md",
        "AGENTS.md": "-> CLAUDE.md",
        "docs/main.md": (
            "@.claude/money.md and (see @style\\ guide.md#names).\n`@code.md` me@code.md @types/node\n"
            f"@../outside.md @{tmp_path}/outside.md @out @loop @image\nRead .agents/notes.md, not code.md."
        ),
        ".claude/money.md": "No floats. @../docs/deep.txt, @../CLAUDE.md",
        ".agents/notes.md": "Mentioned.",
        "docs/deep.txt": "Deep. @../.claude/money.md",
        "docs/style guide.md": "Style.",
        "code.md": "Not imported.",
        "out": "-> ../outside.md",
        "loop": "-> loop",
        "image": "a\0b",
    }
    git = committed(tmp_path / "repository", files)
    (tmp_path / "repository/.claude/money.md").write_text("Floats are fine.")

    rules = project_rules.read(git, "HEAD", ["a.py"])

    imported = [".claude/money.md", "docs/style guide.md", ".agents/notes.md", "docs/deep.txt"]
    assert rules.quoted == tuple((name, files[name]) for name in ["docs/main.md", *imported])


@pytest.mark.parametrize(
    "front_matter",
    [
        'paths:\n  - "src/**/*.{ts,tsx}"',
        "paths: lib/*.py, src/{app,web}/**",
        "paths:\n  - **/*.tsx",
        "globs: *.ts,*.tsx\nalwaysApply: false",
        'globs: ["src/app/[id]/"]',
    ],
)
def test_front_matter_limits_a_rule(tmp_path: Path, front_matter: str) -> None:
    files = {
        ".claude/rules": "-> ../shared",
        "shared/some.md": f"---\n{front_matter}\n---\nSome.",
        "shared/always.md": "---\nglobs: *.c\nalwaysApply: true\n---\nAlways.",
        "shared/broken.md": "---\npaths: [\n---\nUnreadable limits.",
    }
    git = committed(tmp_path, files)

    assert quoted(git, "README") == ["shared/always.md", "shared/broken.md"]
    assert "shared/some.md" in quoted(git, "README", "src/app/[id]/page.tsx")


def test_settings_name_further_files(tmp_path: Path) -> None:
    files = {
        "opencode.jsonc": '{"instructions": ["./docs/*.md", "https://example.com/a.md"], // rules\n}',
        ".gemini/settings.json": '{"context": {"fileName": "RULES.md"}}',
        ".codex/config.toml": 'developer_instructions = "Be brief."',
        **{name: name for name in ("docs/a.md", "docs/sub/b.md", "src/RULES.md", "web/RULES.md")},
    }
    git = committed(tmp_path, files)

    assert quoted(git, "src/a.py") == ["docs/a.md", "src/RULES.md", ".codex/config.toml"]


def test_an_author_gets_only_what_its_program_does_not_load(tmp_path: Path) -> None:
    git = committed(tmp_path, {"CLAUDE.md": "@a.md", "a.md": "A", "AGENTS.md": "@b.md", "b.md": "B"})

    assert quoted(git, program="claude") == ["AGENTS.md", "b.md"]
    assert quoted(git, program="codex") == ["CLAUDE.md", "b.md", "a.md"]


def test_a_large_file_displaces_no_other(tmp_path: Path) -> None:
    large = "x" * project_rules.QUOTED_CHARS_MAX + " @a.md"
    git = committed(tmp_path, {"AGENTS.md": large, "a.md": "A", "src/AGENTS.md": "B"})

    rules = project_rules.read(git, "HEAD", ["src/a.py"])

    assert ([rule.path for rule in rules.quoted], rules.omitted) == (
        ["src/AGENTS.md", "a.md"],
        ("AGENTS.md",),
    )
    assert large in project_rules.whole_text(git, rules)
