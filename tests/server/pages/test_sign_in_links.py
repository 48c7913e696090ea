"""Tests for single-use sign-in links."""

from __future__ import annotations

import os
import pty
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner

import tessera
from tessera.access.sign_in import Recipient, Redemption, redeem_link
from tessera.cli.access import sign_in
from tessera.core.errors import Forbidden, ScopeDenied, Unauthorized
from tessera.core.limits import SIGN_IN_LINK_SECONDS
from tessera.core.locations import service_address
from tessera.server.pages import local_user
from tessera.testing import World
from tests.server.pages.sign_in_command import run
from tests.server.pages.ui_client import UiClient, parked
from tests.server.running import HOST, SERVE, RunningService
from tests.support.waiting import until


def test_link_signs_in_once_and_reuses_one_revocable_key(
    service: RunningService, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    task_id = parked(service, queue, effect_class="write-repo")
    address, _, token = run(service, "work").stdout.strip().partition("#")
    ui = ui_client()
    other = ui_client()
    other.get(address)  # a preview
    assert ui.send(address, "/sign-in", key=token).headers["location"] == "/work"
    assert "already used" in other.send(address, "/sign-in", 401, key=token).text
    assert ui.http.get("/").headers["location"] == "/admin"
    assert other.http.get("/").headers["location"] == "/board"

    pasted = run(service).stdout
    assert service.get("/v1/admin/keys", key=pasted.strip().partition("#")[2]).status == 401
    assert (
        other.send("/sign-in?next=//example.com", "/admin/sign-in", key=pasted).headers["location"]
        == "/admin"
    )
    ui.send(f"/work/tasks/{task_id}", f"/work/tasks/{task_id}", input="yes")
    assert "no open questions that you can answer" in ui.get(f"/work?queue={queue}").text
    with tessera.open(str(service.store)) as store:
        (key,) = [key for key in store.keys_page(limit=1000).keys if (key.name or "").endswith("(web UI)")]
        assert [event.key_id for event in store.events() if event.type == "resumed"][-1] == key.key_id
        store.revoke_key(key.key_id)
    ui.get("/admin", 401)
    form = other.get("/admin", 401).text
    assert "tessera sign-in /admin --store STORE" in form
    assert service.store.name not in form
    assert token not in service.log.read_text()
    assert "PAGE must be" in str(run(service, "https://example.com").exception)


def test_link_expires_and_is_only_for_its_recipient(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world = World()
    recipient = Recipient("maintainer", 1000)
    with tessera.open(tmp_path / "tessera.db", runtime=world.runtime()) as store:

        def redeem(token: str, uid: int) -> str:
            attempt = Redemption(token, frozenset({uid}))
            caller = store.door._engine.submit(redeem_link, attempt).result()
            (key,) = store.keys()
            assert key.key_id == caller.key_id
            return key.name

        first = store.door.sign_in_token(recipient)
        second = store.door.sign_in_token(recipient)
        with pytest.raises(Unauthorized, match="another user"):
            redeem(first, 1001)
        assert redeem(first, 1000) == "maintainer (web UI)"
        with pytest.raises(Unauthorized):
            redeem(store.issue_approval().approval, 1000)
        world.pass_seconds(SIGN_IN_LINK_SECONDS)
        with pytest.raises(Unauthorized, match="expired"):
            redeem(second, 1000)
        with pytest.raises(ScopeDenied):
            store.as_key(store.issue_key(scopes=["admin"]).key).door.sign_in_token(recipient)
    monkeypatch.setenv("TESSERA_WORKTREE", str(tmp_path))
    with tessera.open(tmp_path / "tessera.db") as store, pytest.raises(Forbidden):
        store.door.sign_in_token(recipient)


def test_finds_the_owner_of_a_local_connection(service: RunningService) -> None:
    with socket.create_connection((HOST, service.port)) as client:
        assert local_user.peer_uids(client.getsockname()[1], service.port) == {os.getuid()}


def test_serve_prints_a_link_only_to_a_terminal(
    service: RunningService, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    until(lambda: "run `tessera sign-in`" in service.log.read_text())  # logged after the address is printed
    assert "#link_" not in service.log.read_text()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    store = str(tmp_path / "tessera.db")
    (screen, terminal) = pty.openpty()
    with (
        open(screen) as lines,
        subprocess.Popen([*SERVE, "--store", store, "--port", "0"], stdout=terminal) as process,
    ):
        os.close(terminal)
        try:
            url, _, link = (lines.readline().strip() for _ in range(3))
            assert link.startswith(f"{url}/sign-in#link_")
            assert CliRunner().invoke(sign_in, ["--store", store]).stdout.startswith(f"{url}/sign-in#link_")
        finally:
            process.kill()
    assert service_address.find(store) is None
