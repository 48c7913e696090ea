"""Which login a started agent program will use."""

import json

import pytest

from tessera.team.agents.launching.logins import login_of

KEY = "sk-ant-api03-for-another-application"
MAX = {".claude/.credentials.json": {"claudeAiOauth": {"accessToken": "a"}}}
DECLINED = {".claude.json": {"customApiKeyResponses": {"rejected": [KEY[-20:]]}}}
CHATGPT = {".codex/auth.json": {"tokens": {"access_token": "a"}, "OPENAI_API_KEY": None}}
OPENCODE = {
    ".local/share/opencode/auth.json": {"openai": {"type": "oauth"}},
    ".config/opencode/opencode.json": {"model": "openai/large"},
}


@pytest.mark.parametrize(
    ("program", "files", "variables", "kind"),
    [
        ("claude", {}, {}, "none"),
        ("claude", MAX, {}, "subscription"),
        ("claude", {}, {"CLAUDE_CODE_OAUTH_TOKEN": "a"}, "subscription"),
        ("claude", MAX, {"ANTHROPIC_API_KEY": KEY}, "key"),
        ("claude", MAX | DECLINED, {"ANTHROPIC_API_KEY": KEY}, "subscription"),
        ("claude", MAX | DECLINED, {"ANTHROPIC_API_KEY": f"{KEY}-2"}, "key"),
        ("claude", DECLINED, {"ANTHROPIC_API_KEY": KEY}, "none"),
        ("claude", MAX | {".claude/settings.json": {"apiKeyHelper": "pass claude"}}, {}, "key"),
        ("claude", MAX | {".claude/settings.json": {"env": {"CLAUDE_CODE_USE_BEDROCK": 1}}}, {}, "other"),
        ("codex", {}, {}, "none"),
        ("codex", {}, {"CODEX_API_KEY": KEY}, "key"),
        ("codex", CHATGPT, {"CODEX_API_KEY": KEY}, "subscription"),
        ("codex", {".codex/auth.json": {"OPENAI_API_KEY": KEY}}, {}, "key"),
        ("opencode", {}, {}, "other"),
        ("opencode", OPENCODE, {}, "subscription"),
        ("./agent.sh", {}, {}, "other"),
    ],
)
def test_the_login_is_the_one_that_the_program_prefers(tmp_path, program, files, variables, kind):
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(json.dumps(content))
    login = login_of(program, {"HOME": str(tmp_path), **variables})
    assert login.kind == kind
    assert KEY not in login.text
