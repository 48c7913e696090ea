"""What the redactor hides, and what it leaves readable."""

import json
import logging
import re
from pathlib import Path

import pytest

import tessera
from tessera.core.credentials.redaction import MARK, Redactor, for_process, redact
from tessera.core.credentials.secret_names import holds_secret
from tessera.core.loggers import get_logger

VALUE = "q7Zr81mWx04Lp2"
CREDENTIALS = [
    "api_key", "apiKey", "X-Api-Key", "api_keys", "openai_key", "acme_key", "github_token", "token",
    "password", "PGPASSWORD", "db_pass", "pwd", "client_secret", "auth", "Authorization", "credentials",
    "Set-Cookie", "private_key", "github_pat", "jwt", "webhook_url", "aws_secret_access_key", "creds",
    "TOKEN_2",
]  # fmt: skip
ORDINARY = [
    "max_tokens", "cache_key", "author", "idempotency_key", "key", "tokenizer", "next_page_token",
    "fencing_token", "password_file", "keyword", "passenger", "authority", "sortKey", "token_count", "monkey",
    "secretary",
]  # fmt: skip


def spellings(name):
    document = json.dumps({name: VALUE})
    yield from (document, json.dumps(document), repr({name: VALUE}), f"Settings({name}={VALUE!r}, n=1)")
    yield from (f"host=db {name}={VALUE} user=app", f"{name}: {VALUE}", f"tool --{name} {VALUE} -v")
    yield repr(["tool", f"--{name}", VALUE])


@pytest.mark.parametrize("name", CREDENTIALS)
def test_a_credential_is_hidden_in_every_notation(name):
    assert holds_secret(name, VALUE)
    for text in spellings(name):
        assert redact(text) == redact(redact(text)) == text.replace(VALUE, MARK)


@pytest.mark.parametrize("name", ORDINARY)
def test_an_ordinary_name_stays_readable(name):
    assert not holds_secret(name, VALUE)
    for text in spellings(name):
        assert redact(text) == text


@pytest.mark.parametrize(
    "form",
    [
        "Illegal header value b'Bearer %s\\n'",
        "postgresql://app:%s@db/app",
        "Server=db;Pwd=%s;Uid=app",
        "https://example.org/?key=%s&page=2",
        "Authorization: Basic %s",
        "['curl', '-u', 'app:%s']",
        "[(b'x-api-key', b'%s')]",
        '{"credentials": {"a": ["%s"]}, "user": "ann"}',
        '{"acme_key": "use password=%s here"}',
        '{"password": "%s',
    ],
)
def test_a_secret_is_recognised_by_its_context(form):
    assert redact(form % VALUE) == form % MARK


@pytest.mark.parametrize(
    "text",
    [
        "invalid token: expired",
        "auth: OAuth2 login",
        "Unexpected token: '<'",
        "KeyError: 'api_key'",
        "InvalidPasswordError: 'app' was refused",
        "Client(api_key=settings.api_key, token=read_token(), password=None)",
        "Add a --token flag and Bearer authentication",
        "FAILED tests/test_auth.py::test_password::test_2",
        '{"report_key": "reports/2026.csv", "project_key": "OPS", "use_auth": true}',
        "tessera_worker_attempt_seconds",
    ],
)
def test_prose_and_code_stay_readable(text):
    assert redact(text) == text


def test_names_do_not_count_in_source_code():
    assert not Redactor().spans(f'password = "{VALUE}"')


def test_only_the_process_knows_its_environment(monkeypatch):
    assert for_process().redact(VALUE) == VALUE
    monkeypatch.setenv("ACME_TOKEN", f"{VALUE}\n")
    monkeypatch.setenv("CACHE_KEY", "build-17")

    assert for_process().redact(f"{VALUE} build-17") == f"{MARK} build-17"
    assert redact(f"token {VALUE}") == f"token {VALUE}"


@pytest.mark.parametrize(
    "unit", ["a", "a_key=", "token:", "auth=(", "token='", 'token=\\"', "://a:", "--pw ", "?"]
)
def test_repetitive_text_is_read_to_its_end(unit):
    """Quadratic matching would not finish."""
    assert VALUE not in redact(f"{unit * (300_000 // len(unit))}\n\npassword='{VALUE}'")


def test_logs_are_redacted_for_an_applications_handlers(caplog, monkeypatch):
    monkeypatch.setenv("ACME_TOKEN", VALUE)

    get_logger("tessera.worker").log(logging.ERROR, "rejected %s", VALUE, exc_info=ValueError(VALUE))

    assert f"rejected {MARK}\nValueError: {MARK}" in caplog.text
    assert VALUE not in caplog.text


def test_every_module_logs_through_the_redactor():
    sources = Path(tessera.__file__).parent.rglob("*.py")
    assert not [path for path in sources if re.search(r"(?m)^log = logging\.", path.read_text())]
