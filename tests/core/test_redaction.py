"""What the redactor hides, and what it leaves readable."""

import json
import logging
import re
from pathlib import Path

import pytest

import tessera
from tessera.core.canonical_json import json_text
from tessera.core.error_causes import error_summary
from tessera.core.loggers import get_logger
from tessera.core.redaction import MARK, Redactor, for_process, redact
from tessera.core.secret_names import holds_secret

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
        "Invalid API key: %s",
        "Invalid API key: token: %s",
        "Incorrect API key provided: %s",
        "Access Key ID: %s",
        "aws_access key: %s",
        "**Access key:** %s",
        "access key:\t%s",
        '{"do": "Log in.\\naccess key: %s"}',
        '{"Account Key": "%s"}',
        "consumer key=%s",
        "the pass phrase: %s",
        "mysql -h db -p%s shop",
        "/usr/bin/mysql -p%s",
        "['mysqldump', '-p%s']",
        "redis-cli -h db -a '%s' ping",
        "unexpected token: '%s'",
        "http://auth:8080/?pwd=%s",
        '{"credentials": {"host": "db1.internal", "database": "%s"}}',
    ],
)
def test_a_secret_is_recognised_by_its_context(form):
    assert redact(form % VALUE) == form % MARK


@pytest.mark.parametrize(
    "text",
    [
        "invalid token: expired",
        "auth: OAuth2 login",
        "cache key: 4f9a1c0b72de4f9a, cache_key=4f9a1c0b72de4f9a",
        "duplicate key: order-2026-000123",
        "storage key: reports/2026.csv",
        "access key: missing",
        "Unexpected token: '<'",
        "KeyError: 'api_key'",
        "InvalidPasswordError: 'app' was refused",
        "Client(api_key=settings.api_key, token=read_token(), password=None)",
        "Add a --token flag and Bearer authentication",
        "FAILED tests/test_auth.py::test_password::test_2",
        '{"report_key": "reports/2026.csv", "project_key": "OPS", "use_auth": true}',
        "tessera_worker_attempt_seconds",
        "GET http://auth:8080/health",
        "unexpected token: 'SELECT'",
        'auth=failed {"token": 12}',
        "['mysql', '-p', 'shop']",
        "find /var/lib/mysql -print",
        "mysql failed: mkdir -pv data",
    ],
)
def test_prose_and_code_stay_readable(text):
    assert redact(text) == text


@pytest.mark.parametrize(
    ("name", "is_secret"), [("Access key", True), ("Password for staging env", True), ("cache key", False)]
)
def test_a_fields_name_may_have_spaces(name, is_secret):
    assert holds_secret(name, VALUE) is is_secret


def test_every_cookie_is_hidden():
    assert redact(f"Cookie: theme=dark; sid={VALUE} was sent") == f"Cookie: {MARK} was sent"


@pytest.mark.parametrize(
    "form",
    [
        "postgres://billing:%s@db/billing",
        'relation "billing_invoice" is missing; see /srv/auth/billing/models.py; password: %s',
        'password authentication failed for user "billing", whose password is %s',
        "['tool', '--password', '%s', 'billing']",
        "CREATE USER billing IDENTIFIED BY '%s'",
        "billing:%s@tcp(db)/billing",
        "Bearer %s",
        "Authorization: Basic %s",
        "Uid=billing;Pwd={%s}",
        "ACME_KEY=%s",
        "login('billing', '%s')",
        "sqlcmd -U billing -P%s",
        "smbclient -U bob%%%s",
        "AUTH default %s",
        "sqlplus billing/%s",
        "postgres%%3A%%2F%%2Fbob%%3A%s%%40db",
        "{'name': 'DB_PASSWORD', 'value': '%s'}",
        "the password for bob is %s",
    ],
)
def test_a_plain_word_is_hidden_only_as_a_credential(monkeypatch, form):
    monkeypatch.setenv("DATABASE_URL", "postgres://billing:billing@db/billing")
    text = form % "billing"

    assert for_process().redact(text) == form % MARK


@pytest.mark.parametrize("secret", ["hunter2", "xkqjzvwp", "aBeCiDoF", "correcthorsebattery", "red-horse"])
def test_any_other_value_is_hidden_everywhere(secret):
    assert Redactor([secret]).redact(f"a{secret}b") == f"a{MARK}b"


def test_the_settings_of_a_login_are_not_secrets():
    settings = {"host": "db1.internal", "database": "orders_2026", "password": VALUE}
    text = f"orders_2026 db1.internal {VALUE}"

    assert redact(text, json_text({"credentials": settings})) == text.replace(VALUE, MARK)
    for brief in ({"passwords": settings}, {"credentials": {"passwords": settings}}):
        assert redact(text, json_text(brief)) == f"{MARK} {MARK} {MARK}"


def test_a_secret_that_is_partly_known_is_not_stored():
    redactor = Redactor([VALUE], by_context=True)
    assert redactor.redact(f"api_key={VALUE}:rest") == f"api_key={MARK}"


def test_an_error_is_redacted_inside_json_and_in_its_summary():
    error = f'credentials=[\n"a",\n"error-{VALUE}"]\nauth={VALUE}'
    document = json.dumps({"error": error})
    assert VALUE not in redact(document) + redact(document[:-2]) + error_summary(error)


def test_names_do_not_count_in_source_code():
    assert not Redactor().spans(f'password = "{VALUE}"')


def test_only_the_process_knows_its_environment(monkeypatch):
    assert for_process().redact(VALUE) == VALUE
    monkeypatch.setenv("ACME_TOKEN", f"{VALUE}\n")
    monkeypatch.setenv("CACHE_KEY", "build-17")

    assert for_process().redact(f"{VALUE} build-17") == f"{MARK} build-17"
    assert redact(f"token {VALUE}") == f"token {VALUE}"


@pytest.mark.costly
@pytest.mark.parametrize(
    "unit", ["a", "a_key=", "token:", "auth=(", "token='", 'token=\\"', "://a:", "--pw ", "?", "cookie:a="]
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
