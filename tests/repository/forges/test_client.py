"""The API client, against a server on loopback that returns scripted responses."""

from __future__ import annotations

import logging
import os
import ssl
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
import trustme
from httpx import Request, Response

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.forges import connect, rest, tokens
from tessera.repository.forges.client import CONTENT_BURST, CONTENT_SECONDS, WRITE_BURST, Rejected
from tessera.repository.forges.model import Check, Forge, ForgeError, ForgeNotFound, ForgeUnavailable
from tessera.testing import World
from tests.repository.forges.serving import Respond, Server

TOKEN = "the-value-that-must-not-leak"
ENV = {"FORGE_TOKEN": TOKEN}
JOB = Check("test", "failed", job_id=7)
DATE, DATE_SECONDS = "Thu, 01 Jan 2026 00:00:00 GMT", 1_767_225_600  # far from the client's clock


class Scripted(Server):
    """Records requests, and answers them with `script`."""

    def __init__(self) -> None:
        self.requests: list[Request] = []
        self.script: Respond = lambda _: Response(200, json=[])
        super().__init__(lambda request: self.requests.append(request) or self.script(request))

    def settings(self, kind: str = "github", prefix: str = "") -> config.Forge:
        return config.Forge(kind, f"{self.origin}{prefix}/team/project", "FORGE_TOKEN")


@pytest.fixture
def server() -> Iterator[Scripted]:
    with closing(Scripted()) as server:
        yield server


@pytest.fixture
def elsewhere() -> Iterator[Scripted]:
    with closing(Scripted()) as server:
        yield server


@pytest.fixture
def forge(server: Scripted, world: World) -> Iterator[Forge]:
    with closing(connect.open_forge(server.settings(), ENV, world.runtime())) as forge:
        yield forge


def comment(number: int, body: str = "") -> dict[str, object]:
    return {"id": number, "user": None, "body": body, "created_at": ""}


def test_every_page_is_revalidated_and_stays_on_the_host(
    server: Scripted, elsewhere: Scripted, forge: Forge
) -> None:
    comments = [comment(number) for number in range(1, 101)]
    statuses = []

    def respond(request: Request) -> Response:
        start = int(request.url.params.get("after", 0))
        page = comments[start : start + 100]
        headers = {"etag": f'"{hash(str(page))}"'}
        statuses.append(304 if request.headers.get("if-none-match") == headers["etag"] else 200)
        if statuses[-1] == 304:
            return Response(304)
        if comments[start + 100 :]:
            headers["link"] = (
                f'<{elsewhere.origin}/x?page=9>; rel="last", <{elsewhere.origin}/x?after=100>; rel="next"'
            )
        return Response(200, json=page, headers=headers)

    server.script = respond
    assert {each.author for each in forge.comments(1)} == {"ghost"}
    comments.append(comment(101))  # this leaves the first page's ETag as it is
    assert len(forge.comments(1)) == 101
    comments[100] = comment(101, "edited")
    assert forge.comments(1)[-1].body == forge.comments(1)[-1].body == "edited"
    assert statuses == [200, 200, 200, 304, 200, 304, 304]
    assert not elsewhere.requests


def test_gitea_under_a_path_may_shorten_pages_without_linking_them(server: Scripted) -> None:
    def respond(request: Request) -> Response:
        assert request.url.path == "/git/api/v1/repos/team/project/issues/1/comments"
        numbers = [[1, 2], [2, 3], [4]][int(request.url.params.get("page", 1)) - 1]
        imported = {"user": {"id": 1, "login": "maintainer"}, "original_author": "outsider"}
        return Response(200, json=[comment(n) | imported for n in numbers], headers={"x-total-count": "4"})

    server.script = respond
    with closing(connect.open_forge(server.settings("forgejo", "/git"), ENV, real_runtime())) as forge:
        assert [(each.id, each.author) for each in forge.comments(1)] == [(n, "ghost") for n in (1, 2, 3, 4)]


EXHAUSTED = {"x-ratelimit-remaining": "0", "x-ratelimit-reset": str(DATE_SECONDS + 600), "date": DATE}


@pytest.mark.parametrize(
    ("status", "headers", "message", "waits"),
    [
        (403, EXHAUSTED, "", [601, 601]),
        (429, {"retry-after": "3"}, "", [3, 3, 4, 8]),
        (503, {"retry-after": "Thu, 01 Jan 2026 00:00:20 GMT", "date": DATE}, "", [20]),
        (403, {}, "You have exceeded a secondary rate limit", [60, 120, 240]),
        (429, {"retry-after": "soon"}, "", [60, 120]),
    ],
)
def test_no_request_is_sent_during_a_rate_limit(
    server: Scripted,
    forge: Forge,
    world: World,
    status: int,
    headers: dict[str, str],
    message: str,
    waits: list[int],
) -> None:
    server.script = lambda _: Response(status, headers=headers, json={"message": message})
    for count, seconds in enumerate(waits, start=1):
        with pytest.raises(ForgeUnavailable, match="rate limit") as refusal:
            forge.comments(1)
        assert refusal.value.retry_seconds == seconds
        world.pass_seconds(seconds - 1)
        with pytest.raises(ForgeUnavailable) as refusal:
            forge.delete_comment(1)
        assert (refusal.value.retry_seconds, len(server.requests)) == (1, count)
        world.pass_seconds(1)
    server.script = lambda _: Response(200, json=[], headers=EXHAUSTED)
    assert forge.comments(1) == []
    with pytest.raises(ForgeUnavailable):
        forge.comments(1)
    assert len(server.requests) == len(waits) + 1


def test_https_to_a_plain_server_names_the_port_and_the_cause(server: Scripted, world: World) -> None:
    address = server.origin.removeprefix("http://")
    settings = config.Forge("gitea", f"https://{address}/team/project", "FORGE_TOKEN")
    with (
        closing(connect.open_forge(settings, ENV, world.runtime())) as forge,
        pytest.raises(ForgeError, match=f"{address} does not use TLS.*http://"),
    ):
        forge.comments(1)


def test_writes_to_github_are_spaced_out_and_never_repeated(
    server: Scripted, forge: Forge, world: World
) -> None:
    for _ in range(WRITE_BURST + 3):
        forge.delete_comment(1)
    assert world.elapsed_us == 3_000_000
    server.requests.clear()
    server.script = lambda _: None
    with pytest.raises(ForgeUnavailable, match=r"127\.0\.0\.1:\d+ did not respond"):
        forge.add_comment(1, "start" + "x" * 70_000 + "end")
    (sent,) = server.requests
    assert len(sent.content) < 65_536
    assert b"start" in sent.content
    assert b"end" in sent.content


@pytest.mark.costly
def test_content_has_an_hourly_budget_that_spares_reads(server: Scripted, forge: Forge, world: World) -> None:
    server.script = lambda request: Response(200, json=[] if request.method == "GET" else comment(1))
    with pytest.raises(ForgeUnavailable, match="hourly budget") as refusal:  # noqa: PT012
        for _ in range(2 * CONTENT_BURST):
            forge.add_comment(1, "text")
    assert len(server.requests) >= CONTENT_BURST
    assert 0 < refusal.value.retry_seconds <= CONTENT_SECONDS
    assert forge.comments(1) == []
    while world.elapsed_us < 3_600_000_000:
        try:
            forge.edit_comment(1, "text")
        except ForgeUnavailable as error:
            world.pass_seconds(error.retry_seconds)
    assert 300 < len(server.requests) < 350


@pytest.mark.parametrize(
    ("status", "body"),
    [
        (400, {"message": "Bad Request", "errors": '"2022-11-28" is not a supported version.'}),
        (410, {"message": "This API version is no longer supported."}),
    ],
)
def test_the_api_version_is_pinned_unless_it_is_rejected(
    server: Scripted, forge: Forge, status: int, body: dict[str, str]
) -> None:
    header = "x-github-api-version"
    server.script = lambda sent: (
        Response(status, json=body) if header in sent.headers else Response(200, json=[])
    )
    assert forge.comments(1) == forge.comments(1) == []
    assert [sent.headers.get(header) for sent in server.requests] == ["2022-11-28", None, None]


def test_a_refusal_includes_its_details(server: Scripted, forge: Forge) -> None:
    server.script = lambda _: Response(
        400, json={"status": "failed", "details": {"message": "It is closed."}}
    )
    with pytest.raises(Rejected) as refusal:
        forge.delete_comment(1)
    assert refusal.value.reason == "It is closed."


def test_threads_share_one_renewal_of_a_rejected_token(
    server: Scripted, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs = tmp_path / "runs"
    valid = "value-2"
    command = f'echo "$PWD" >> {runs}; echo value-$(grep -c . {runs}); ! test -e {tmp_path}/broken'
    server.script = lambda sent: (
        Response(200, json=[])
        if sent.headers["authorization"] == f"Bearer {valid}"
        else Response(401, json={"message": sent.headers["authorization"]})
    )
    settings = config.Forge("github", server.settings().url, token_command=command)
    with (
        closing(connect.open_forge(settings, os.environ, real_runtime())) as forge,
        ThreadPoolExecutor(8) as pool,
    ):
        assert list(pool.map(forge.comments, range(8))) == [[]] * 8
        assert runs.read_text() == "/\n/\n"

        valid = "none"
        with pytest.raises(Rejected, match=r"\[token\]\): the token from `token_command` is invalid"):
            forge.comments(1)
        assert len(runs.read_text().split()) == 3

        valid = "value-4"
        server.requests.clear()
        monkeypatch.setattr(tokens, "RENEWAL_US", 0)
        assert (forge.comments(1), len(server.requests)) == ([], 1)

        (tmp_path / "broken").touch()
        with pytest.raises(ForgeUnavailable, match="must print only the token") as failure:
            forge.comments(1)
        assert "value-" not in str(failure.value)


@pytest.mark.parametrize(
    ("status", "headers", "kind", "advice"),
    [
        (401, {}, ForgeError, "the token from FORGE_TOKEN is invalid"),
        (403, {"x-accepted-github-permissions": "issues=read"}, ForgeError, "the permission issues=read"),
        (403, {"x-accepted-oauth-scopes": "repo"}, ForgeError, "the scope repo"),
        (403, {"x-github-sso": "required"}, ForgeError, "single sign-on"),
        (410, {}, ForgeNotFound, "has this feature enabled"),
        (502, {}, ForgeUnavailable, "try again later"),
        (200, {}, ForgeError, "check `kind` and `url`"),
        (301, {"location": "/again"}, ForgeError, "change `url`"),
    ],
)
def test_errors_give_advice_and_omit_the_token(
    server: Scripted,
    forge: Forge,
    caplog: pytest.LogCaptureFixture,
    status: int,
    headers: dict[str, str],
    kind: type[ForgeError],
    advice: str,
) -> None:
    caplog.set_level(logging.DEBUG)
    server.script = lambda request: Response(
        status, headers=headers, json={"message": request.headers["authorization"]}
    )
    with pytest.raises(kind, match=advice) as failure:
        forge.comments(1)
    assert isinstance(failure.value, ForgeUnavailable) == (kind is ForgeUnavailable)
    assert TOKEN not in "".join(traceback.format_exception(failure.value)) + caplog.text + repr(vars(forge))


def test_only_a_log_is_followed_to_another_host(
    server: Scripted, elsewhere: Scripted, forge: Forge, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    server.script = lambda _: Response(302, headers={"location": f"{elsewhere.origin}/log?signature=1"})
    elsewhere.script = lambda _: Response(200, text="the end")
    with pytest.raises(ForgeError, match=f"redirects POST .* to {elsewhere.origin}:"):
        forge.add_comment(1, "text")
    assert forge.log_end(JOB, 100) == "the end"
    (sent,) = elsewhere.requests
    assert "authorization" not in sent.headers
    assert "signature" not in caplog.text

    elsewhere.script = lambda _: None
    for _ in range(3):
        with pytest.raises(ForgeUnavailable):
            forge.log_end(JOB, 200)
    assert forge.log_end(JOB, 200).startswith("[The log is not available: ")


def test_requests_use_the_proxy(server: Scripted, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", server.origin)
    monkeypatch.setenv("no_proxy", "")
    with closing(
        connect.open_forge(
            config.Forge("gitea", "http://forge.invalid/a/b", "FORGE_TOKEN"), ENV, real_runtime()
        )
    ) as forge:
        assert forge.comments(1) == []
    assert server.requests[0].headers["host"] == "forge.invalid"


def test_an_unavailable_forge_does_not_prevent_a_start(server: Scripted) -> None:
    server.script = lambda _: Response(502)
    (message,) = connect.check(server.settings(), ENV, real_runtime())
    assert message.startswith("warning: could not check the forge's token")


def test_github_reports_the_latest_run_of_each_check(server: Scripted, forge: Forge) -> None:
    results = [("test", "success"), ("lint", "skipped"), ("build", "timed_out"), ("test", None)]
    runs = [
        {"id": number, "name": name, "status": "completed" if result else "queued", "conclusion": result}
        for number, (name, result) in enumerate(results, start=1)
    ]
    lists = {"check_runs": runs[::-1], "statuses": [], "workflow_runs": []}
    server.script = lambda _: Response(200, json=lists)
    states = [(check.name, check.state) for check in forge.checks("abc")]
    assert states == [("test", "pending"), ("lint", "skipped"), ("build", "failed")]


@pytest.mark.parametrize(
    ("ending", "shown"),
    [
        (
            ["##[error]Exit code 1.", "Uploading", "Post job cleanup.", "##[error]No cache"],
            "\n##[error]Exit code 1.",
        ),
        (
            ["  ❌  Failure - Main make", "⭐ Run Post checkout", "Removing the container"],
            "\n  ❌  Failure - Main make",
        ),
        (["Cleaning up orphan processes"], ""),
        ([], ""),
    ],
)
def test_a_log_ends_at_the_failure(ending: list[str], shown: str) -> None:
    lines = [
        "x" * 5_000,
        *["passed"] * 50,
        "##[group]Run make",
        "10%\r100%",
        "\x1b[31mé failed\x1b[0m",
        *ending,
    ]
    log = "\r\n".join(f"2026-01-01T00:00:00.0000000Z {line}" for line in lines).encode()
    end = rest.end_of_log((log[start : start + 7] for start in range(0, len(log), 7)), 100)
    assert end.endswith(f"passed\nRun make\n100%\né failed{shown}")
    assert len(end) == 100


def test_a_certificate_must_come_from_an_authority_of_the_user(
    server: Scripted, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = trustme.CA()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    monkeypatch.setattr(
        server, "get_request", lambda: (tls.wrap_socket(server.socket.accept()[0], server_side=True), "")
    )
    server.origin = server.origin.replace("http:", "https:")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    trustme.CA().cert_pem.write_to_path(tmp_path / "ca.pem")
    with (
        closing(connect.open_forge(server.settings(), ENV, real_runtime())) as forge,
        pytest.raises(ForgeError, match="set SSL_CERT_FILE"),
    ):
        forge.comments(1)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    with closing(connect.open_forge(server.settings(), ENV, real_runtime())) as forge:
        assert forge.comments(1) == []
        server.script = lambda request: Response(301, headers={"location": str(request.url)})  # plain HTTP
        with pytest.raises(ForgeError, match=r"redirects GET .* to http://"):
            forge.comments(1)
    assert len(server.requests) == 2
