"""The real programs' reports of limits, outages, logins and balances are recognized, and use no attempt.

When a new version of a program fails here, add its code or wording to `core/account_errors.py`.
"""

from __future__ import annotations

import json
import shlex
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from http.server import ThreadingHTTPServer

import pytest
import trustme

import tessera
from tessera.core.timestamps import instant_us
from tessera.team.agents.agent_limits import account_pauses
from tessera.worker.agent_runs import parse_run
from tessera.worker.program import judge
from tests.system.agents.homes import KEY, Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Refuse, Script, Steps, say
from tests.system.agents.token_server import TokenServer
from tests.system.agents.tool_calls import shell

COMMANDS = {"claude": ("claude", "-p"), "codex": ("codex", "exec", "-")}
RESET = (int(time.time()) + 400_000) // 60 * 60
SOON = (("retry-after-ms", "1"),)  # opencode has no setting for its retries
LOW_BALANCE = {
    "type": "invalid_request_error",
    "message": "Your credit balance is too low to access the API.",
}
NO_QUOTA = {
    "type": "insufficient_quota",
    "code": "insufficient_quota",
    "message": "You exceeded your current quota, please check your plan and billing details.",
}
TOO_FAST = {
    "code": "rate_limit_exceeded",
    "message": "Rate limit reached for gpt-5 on tokens per min (TPM). Please try again in 816ms.",
}
DOWN = {"type": "overloaded_error", "message": "Sorry"}
REJECTED = Refuse(401, {"type": "authentication_error", "message": "Sorry"})
INVALID = Refuse(400, {"type": "invalid_request_error", "message": "Bad word: API Error: 429"})


def plan_limit(window: str, *headers: tuple[str, str]) -> Refuse:
    claude = {"status": "rejected", "reset": str(RESET), "representative-claim": window}
    return Refuse(
        429,
        {"type": "usage_limit_reached", "resets_at": RESET},
        (*((f"anthropic-ratelimit-unified-{name}", value) for name, value in claude.items()), *headers),
    )


SPARK = (("x-codex-active-limit", "codex_spark"), ("x-codex-spark-limit-name", "Spark"))
# A provider's response, and what it means for each program. Tests change the home for the other causes.
CASES: list[tuple[str, str, Refuse | None, str | None]] = [
    ("claude", "balance", Refuse(400, LOW_BALANCE), "credit"),
    ("claude", "five hours", plan_limit("five_hour"), "limit"),
    ("claude", "one model", plan_limit("seven_day_opus"), "limit"),
    ("claude", "mid-response", Refuse(200, DOWN), "outage"),
    ("claude", "unreachable", None, "outage"),
    ("claude", "expired", REJECTED, "login"),
    (
        "claude",
        "wrong key",
        Refuse(401, {"type": "authentication_error", "message": "invalid x-api-key"}),
        "login",
    ),
    ("claude", "key helper", REJECTED, "login"),
    ("claude", "invalid", INVALID, None),
    ("codex", "balance", Refuse(429, NO_QUOTA), "credit"),
    ("codex", "five hours", plan_limit("five_hour"), "limit"),
    ("codex", "one model", plan_limit("", *SPARK), "limit"),
    ("codex", "milliseconds", Refuse(200, TOO_FAST), "limit"),
    ("codex", "error page", Refuse(502, {"message": "<html>\nBad gateway\n</html>"}), "outage"),
    ("codex", "routing", None, "outage"),
    ("codex", "expired", REJECTED, "login"),
    ("codex", "invalid", INVALID, None),
    *(
        (program, *case)
        for program in ("opencode", "opencode 2")
        for case in (
            ("balance", Refuse(429, NO_QUOTA, SOON), "credit"),
            ("milliseconds", Refuse(429, TOO_FAST, SOON), "limit"),
            ("unavailable", Refuse(503, DOWN, SOON), "outage"),
            ("rejected", REJECTED, "login"),
        )
    ),
]
ADVICE = {"credit": "Add credit", "login": "by hand, and log in", "key helper": "the `apiKeyHelper` command"}


@pytest.fixture
def home() -> Iterator[Home]:
    """A home whose programs do not retry, with a task in the queue `q`."""
    with closing(Model()) as model, closing(Home(model)) as home:
        home.env["CLAUDE_CODE_MAX_RETRIES"] = "0"
        edit_codex(home, "wire_api", "request_max_retries = 0\nstream_max_retries = 0\nwire_api")
        home.write(".gitconfig", "[user]\nname = User\nemail = user@example.org\n")
        home.run("git", "commit", "--allow-empty", "-m", "Start")
        with tessera.open(home.project / "tessera.db") as store:
            store.define_queue("q")
            store.enqueue(queue="q", kind="code", brief={"do": "Anything"}, task_id="t")
        yield home


def edit_codex(home: Home, old: str, new: str) -> None:
    settings = home.path / ".codex/config.toml"
    settings.write_text(settings.read_text().replace(old, new))


def prepare(home: Home, program: str, cause: str) -> None:
    if cause in ("five hours", "one model"):  # only a subscription has these limits
        home.env["CLAUDE_CODE_OAUTH_TOKEN"] = home.env.pop("ANTHROPIC_API_KEY")
    elif cause == "key helper":
        del home.env["ANTHROPIC_API_KEY"]
        home.configure(".claude/settings.json", apiKeyHelper="cat ~/absent")
    elif cause == "expired":
        TokenServer(home, program).expire_in(-60)
        home.model._server.RequestHandlerClass.do_POST = lambda self: self._send(
            401, "application/json", b'{"error": "invalid_grant"}'
        )
    elif cause == "routing":  # Codex asks for it only with its own provider
        TokenServer(home, program).expire_in(90_000)
        edit_codex(home, 'name = "scripted"', 'name = "OpenAI"')
        edit_codex(home, f"{home.model.url}/v1", "https://chatgpt.com/backend-api/codex")
        home.model._server.RequestHandlerClass.do_GET = lambda self: self._send(503, "text/plain", b"")


def refusing(program: str, cause: str, refusal: Refuse | None) -> Script:
    def script() -> Steps:
        if cause == "five hours":  # in the middle of the work
            yield shell(program, "echo working")
        assert refusal is not None
        yield refusal

    return script


def work(home: Home, program: str, *options: str) -> str:
    command = shlex.join(["tessera", "work", "q", "--agent", program, "--once", *options])
    return home.run("sh", "-c", f"{command} 2>&1; echo exit $?")


@pytest.mark.parametrize(
    ("program", "cause", "refusal", "kind"), CASES, ids=[f"{case[0]}, {case[1]}" for case in CASES]
)
def test_an_error(home: Home, program: str, cause: str, refusal: Refuse | None, kind: str | None) -> None:
    if program == "opencode 2":
        home.install_opencode_2()
        program = "opencode"
    prepare(home, program, cause)
    home.model.script = refusing(program, cause, refusal)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        if cause == "unreachable":
            home.env["ANTHROPIC_BASE_URL"] = f"http://127.0.0.1:{deaf.getsockname()[1]}"
        printed = work(home, program)
        if program in COMMANDS:
            check_command(home, program, cause, kind)

    with tessera.open(home.project / "tessera.db") as store:
        task = store.task("t")
        pauses = account_pauses(store)
    assert task.failures == (kind is None), printed
    assert ("provider outage" in printed, "usage limit:" in printed) == (kind == "outage", kind == "limit")
    assert printed.endswith("exit 1\n" if kind in ADVICE else "exit 0\n")
    assert ADVICE.get(cause, ADVICE.get(str(kind), "")) in printed
    if cause in ("five hours", "one model"):
        ((name, (until_us, reason)),) = pauses.items()
        assert (name, until_us // 60_000_000) == (
            f"{program}/default" if cause == "one model" else program,
            RESET // 60,
        )
        assert reason.endswith(f"tessera limits pause agent-limits 0 --resource account:{name}")
    elif cause == "milliseconds":
        ends_us = [instant_us(task.not_before or task.created_at), *(each for each, _ in pauses.values())]
        assert max(ends_us) < (time.time() + 2) * 1_000_000


def check_command(home: Home, program: str, cause: str, kind: str | None) -> None:
    """Check what `tessera work -- COMMAND` makes of the program's output."""
    result = subprocess.run(
        COMMANDS[program], input=b"Hi", cwd=home.project, env=home.env, capture_output=True, check=False
    )
    error = judge(result.returncode, result.stdout, result.stderr).account_error
    assert (error and error.kind) == kind, (result.stdout, result.stderr)
    assert (error and error.program) == (program if kind in ADVICE else None)  # as behind a script
    assert error is None or error.is_for_model == (cause in ("one model", "milliseconds"))


def test_the_status_in_claudes_json_report_decides(home: Home) -> None:
    home.model.script = refusing("claude", "", Refuse(429, DOWN))
    report = home.run("claude", "-p", "Hi", "--output-format", "json", code=1)

    run = parse_run([json.dumps(json.loads(report) | {"result": "In new words."}).encode()])

    assert run.account_error.kind == "limit"


@pytest.mark.parametrize("program", COMMANDS)
def test_an_answer_that_quotes_a_limit_pauses_nothing(home: Home, program: str) -> None:
    home.model.script = say("You've hit your usage limit. Try again in 3 hours.\nNO CHANGE")

    assert "done: t" in work(home, program)


def test_a_key_helper_that_the_sandbox_breaks_is_reported_with_the_sandbox(home: Home) -> None:
    del home.env["ANTHROPIC_API_KEY"]
    home.configure(".claude/settings.json", apiKeyHelper=f"cat {home.write('key', KEY)}")
    home.model.script = refusing("claude", "", REJECTED)

    printed = work(
        home, "claude", "--config", str(home.write("s.toml", 'agents = [{program = "claude"}]\n[sandbox]'))
    )

    assert ADVICE["key helper"] in printed
    assert "under [sandbox]" in printed


@pytest.mark.parametrize("sandbox", ["true", "false"])
def test_codex_uses_the_key_in_its_variable_and_does_not_save_it(home: Home, sandbox: str) -> None:
    edit_codex(home, 'env_key = "SCRIPTED_KEY"', "requires_openai_auth = true")
    home.env |= {"CODEX_API_KEY": "codex-key-1234", "OPENAI_API_KEY": "for-another-application"}
    home.model.script = say("NO CHANGE")
    settings = home.write("s.toml", f'agents = [{{program = "codex"}}]\n[sandbox]\nenabled = {sandbox}')

    assert "done: t" in work(home, "codex", "--config", str(settings))

    assert home.model.logins == {"Bearer codex-key-1234"}
    assert not list(home.path.rglob("auth.json"))


def test_codex_prefers_its_own_login_to_the_variable(home: Home) -> None:
    edit_codex(home, 'env_key = "SCRIPTED_KEY"', "requires_openai_auth = true")
    home.write(".codex/auth.json", json.dumps({"OPENAI_API_KEY": "own"}))
    home.env["CODEX_API_KEY"] = "other"
    home.model.script = say("NO CHANGE")

    assert "done: t" in work(home, "codex")
    assert home.model.logins == {"Bearer own"}


@pytest.mark.parametrize("is_trusted", [False, True])
def test_a_certificate_error_is_no_outage(home: Home, is_trusted: bool) -> None:
    """An authority that Claude Code's settings name works in the sandbox."""
    authority = trustme.CA()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    if is_trusted:
        file = home.write("company.pem", authority.cert_pem.bytes().decode())
        home.configure(".claude/settings.json", env={"NODE_EXTRA_CA_CERTS": str(file)})
    home.model.script = say("NO CHANGE")
    with ThreadingHTTPServer(("127.0.0.1", 0), home.model._server.RequestHandlerClass) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        home.env["ANTHROPIC_BASE_URL"] = f"https://127.0.0.1:{server.server_port}"
        try:
            printed = work(home, "claude", "--sandbox")
        finally:
            server.shutdown()

    assert ("done: t" if is_trusted else "because of a TLS certificate") in printed
