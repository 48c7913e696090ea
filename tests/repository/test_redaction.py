"""Secrets are found and removed, however the text around them is split or cut."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from tessera.core.errors import NotFound, Unavailable
from tessera.core.redaction import MARK, Redactor
from tessera.core.runtime import real_runtime
from tessera.repository.config import Forge, Workspace
from tessera.repository.processes import known_secrets
from tessera.repository.transcript import KEPT_CHARS, WINDOW_CHARS, Recorder, TextBuffer
from tessera.repository.worker_spec import WorkerSpec

BODY = "Qq7" * 30  # no other text in these tests has a `q`
KNOWN = f"{BODY[:15]}/{BODY[:15]}"
KEY = (
    f"-----BEGIN OPENSSH PRIVATE KEY-----\n{BODY[:60]}\n{BODY[:60]}\nQq==\n-----END OPENSSH PRIVATE KEY-----"
)
SECRETS = (
    KNOWN, KEY, f"tessera_{BODY[:43]}", f"ghp_{BODY[:36]}", f"github_pat_{BODY}", f"sk-ant-api03-{BODY}",
    f"eyJ{BODY}.eyJ{BODY}.{BODY}", f"glpat-{BODY[:20]}", f"xoxb-{BODY[:40]}", "postgres://app:Qq@7@db/x",
    f"https://{BODY[:40]}@forge/x.git", f"Authorization: Bearer {BODY[:20]}", f"/x?access_token={BODY[:20]}",
    f"{KNOWN[:9]}\x1b[01;31m{KNOWN[9:]}\x1b[0m",
)  # fmt: skip


def stored(buffer: TextBuffer, *chunks: str) -> str:
    """Write the chunks, take the text after each, and return all of it."""
    pieces = []
    for chunk in chunks:
        buffer.write(chunk)
        pieces += buffer.take(is_final=False)
    return "".join(piece.text for piece in [*pieces, *buffer.take(is_final=True)])


@pytest.mark.parametrize("secret", SECRETS, ids=lambda secret: ascii(secret[:12]))
def test_a_secret_is_removed_wherever_it_is_split_or_cut(secret: str) -> None:
    redactor = Redactor([KNOWN])
    text = f"before\nuse {secret} now\nafter"
    whole = stored(TextBuffer(redactor), text)
    assert (whole.count(MARK), whole[:11], whole[-10:]) == (1, "before\nuse ", " now\nafter")
    assert "q" not in whole.replace("postgres", "")
    assert stored(TextBuffer(redactor), *text) == whole

    half = len(secret) // 2
    at_both_cuts = f"{'.' * (KEPT_CHARS - half)}{secret}{'.' * 99_999}{secret}{'.' * (KEPT_CHARS - half)}"
    long_line = [f"{'.' * 99} {secret}{'.' * (WINDOW_CHARS - KEPT_CHARS - 10)}", "."]
    for chunks in ([at_both_cuts], long_line):
        assert "q" not in stored(TextBuffer(redactor), *chunks).replace("postgres", "")


def test_other_forms_of_a_secret() -> None:
    """Programs encode values, truncate their output, and print parts of files."""
    redact = Redactor([KNOWN, 'say "Qq7"']).redact
    assert redact(KNOWN.replace("/", "%2F")) == redact(json.dumps('say "Qq7"')[1:-1]) == MARK
    assert redact(f"{KNOWN[:20]} [cut] {KNOWN[-14:]}") == f"{MARK} [cut] {MARK}"
    assert redact(KEY[:120]) == redact(BODY[:64]) == redact(json.dumps(KEY)[1:-1]) == MARK
    ordinary = (
        f"{'0a' * 20} {'0a' * 32}\n{'0a' * 32}\ntask-{'A' * 30} ssh://git@forge/x http://localhost:80/a@b\n"
        'tessera_store_transactions_per_commit_histogram_bucket_total "-----BEGIN PRIVATE KEY-----" in text'
    )
    assert redact(ordinary) == ordinary


def test_known_secrets(tmp_path: Path) -> None:
    (tmp_path / ".env").write_text(
        'export SMTP="from the file" # a comment\nPIN_CODE=Zx81-Zx82 # another\nNODE_ENV=development\n'
        "PORT=3000\nAPI=http://localhost:3000/api\nDB_PASS=plainword\n"
    )
    (tmp_path / ".env.example").write_text("TOKEN=your-token-here\n")
    (tmp_path / ".codex").mkdir()
    (tmp_path / ".codex/auth.json").write_text(
        '{"auth_mode": "chatgpt", "tokens": {"refresh_token": "login"}}'
    )
    env = {"HOME": str(tmp_path), "CI_BOT": "forge", "npm_config_authToken": "npm", "DB": "x://u:p%40ss@h"}
    env |= {"GIT_AUTHOR_NAME": "Agent", "GIT_CONFIG_KEY_0": "core.hooksPath", "MAX_TOKENS": "1e9", "PWD": "."}
    env |= {"POSTGRES_PASSWORD": "postgres", "SSH_AUTH_SOCK": "/gone"}
    spec = WorkerSpec(
        "w",
        str(tmp_path),
        (),
        workspace=Workspace(env={"SERVICE_KEY": "${CI_BOT}-2", "MODE": "ordinary"}),
        forge=Forge(kind="github", url="https://forge.test/a/b", token_env="CI_BOT"),
    )
    with mock.patch.dict(os.environ, env, clear=True):
        found = set(known_secrets.of_worker(spec, real_runtime(), {"TESSERA_KEY": "key"}))
    assert found == {
        *(
            "from the file",
            "Zx81-Zx82",
            "plainword",
            "login",
            "forge",
            "forge-2",
            "npm",
            "p%40ss",
            "p@ss",
            "key",
        )
    }


def test_ordinary_settings_and_names_stay_in_summaries(tmp_path: Path) -> None:
    """An agent's answer becomes the commit message, so it must keep the project's own words."""
    settings = {
        "APP": "acme-shop",
        "APP_NAME": "Acme Shop",
        "STAGE": "Production",
        "AWS_REGION": "us-east-1",
        "MODEL": "large-4o-20250929",
        "MAIL_FROM": "noreply@shop.example.com",
        "DJANGO_SETTINGS_MODULE": "shop.settings.development",
        "SESSION_COOKIE_DOMAIN": "localhost",
        "AUTH_PROVIDER": "github",
    }
    secrets = {
        "HOOK": f"https://chat.example.com/{BODY[:12]}",
        "DB": "x://app:plain-words@db",
        "ID": "0a" * 8,
    }
    (tmp_path / ".env").write_text("".join(f"{name}={text}\n" for name, text in (settings | secrets).items()))
    found = set(known_secrets.in_env_files(tmp_path, [".env"]))
    assert found == {secrets["HOOK"], "plain-words", secrets["ID"]}
    summary = " ".join(["Rename global-error-handler-middleware for", *settings.values()])
    assert Redactor(found).redact(summary) == summary


class FlakyStore:
    """Stores appends like the real store, but fails with the given errors after it has done so."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)
        self.entries: list[dict[str, Any]] = []

    def append(self, first: int, entries: list[dict[str, Any]]) -> None:
        assert first <= len(self.entries) + 1
        self.entries += entries[len(self.entries) + 1 - first :]
        if self.errors:
            raise self.errors.pop(0)

    def size(self) -> int:
        return sum(len(entry["text"].encode()) + entry["omitted_bytes"] for entry in self.entries)


def test_a_backlog_is_bounded_and_sent_once() -> None:
    """Responses are lost while 3 MB are recorded. Both ends arrive, and the rest is counted."""
    store = FlakyStore(Unavailable(), Unavailable())
    recorder = Recorder(store.append)
    recorder.add("prompt", "first")
    assert not recorder.flush()
    for _ in range(50):
        recorder.add("output", "\U0001f642" * 15_000)
    recorder.add("message", "last")
    while not recorder.flush():
        pass
    recorder.close()
    assert [entry["text"] for entry in store.entries if entry["kind"] != "output"] == ["first", "last"]
    assert store.size() == 3_000_009


def test_a_huge_output_is_not_read(tmp_path: Path) -> None:
    store = FlakyStore()
    recorder = Recorder(store.append)
    with (tmp_path / "output").open("w+b", buffering=0) as file, recorder.stream("output", file=file):
        file.write(b"begin\n" + b"." * WINDOW_CHARS)
        file.seek(10**11)
        file.write(b"." * WINDOW_CHARS + b"end\n")
    recorder.close()
    assert (store.entries[0]["text"][:5], store.entries[-1]["text"][-4:]) == ("begin", "end\n")
    assert (len(store.entries), store.size()) == (2, 10**11 + WINDOW_CHARS + 4)


def test_a_service_without_transcripts_is_asked_once() -> None:
    store = FlakyStore(NotFound())
    recorder = Recorder(store.append)
    for text in ("one", "two"):
        recorder.add("message", text)
        assert recorder.flush()
    recorder.close()
    assert len(store.entries) == 1
