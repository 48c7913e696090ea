"""Every monitor warns before a key expires, and the guide's recipe rotates it without losing work."""

import asyncio
import os
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

import tessera
from tessera.core import key_files
from tessera.core.runtime import real_runtime
from tessera.mcp import tool_catalog
from tessera.mcp.tool_catalog import internal
from tessera.monitoring.alerts.details import Dead, Question, Stalled
from tessera.team.waking.bridge import Bridge
from tests.cli.conftest import Cli
from tests.monitoring.alerts.receiver import Receiver
from tests.monitoring.alerts.rules import poll_once, written
from tests.server.running import serving

ROOT = Path(__file__).parents[3]
DAY = 86_400


@pytest.mark.costly
def test_every_monitor_warns(tmp_path, caplog, default_signals, request):
    path = str(tmp_path / "store.db")
    then = real_runtime().now_us() - 12 * DAY * 1_000_000
    with tessera.open(path, runtime=replace(real_runtime(), now_us=lambda: then, scripted=True)) as store:
        store.define_queue("q")
        issued = store.issue_key(name="mailer")
    warning = f"API key 'mailer' ({issued.grant.key_id}) expires in"

    with tessera.open(path, key=issued.key) as store:
        worker = tessera.Worker("q", store)
        worker.handles()(lambda lease, context: None)
        worker.run(drain=True)
        bridge = Bridge(store, path, None, [], tmp_path, real_runtime())
        bridge.step()
        bridge.step()

    assert [each.name for each in caplog.records if warning in each.message] == [
        "tessera.worker",
        "tessera.wake",
    ]
    for command in ("status", "doctor", "keys expiring"):
        assert warning in Cli(path)(*command.split()).stdout
    receiver = Receiver()
    request.addfinalizer(receiver.close)
    rules = written(tmp_path, '[[rules]]\nwhen = "key"\ntell = ["desk"]\n', desk=receiver)
    with serving(tmp_path, "--alerts", rules) as service:
        assert warning in receiver.wait(lambda message: True).data["text"]
        assert b"tessera_keys_expiring 1.0" in service.get("/metrics").body


def test_an_alert_opens_once_and_closes_with_its_key(store, world):
    store.define_queue("q")
    issued = store.issue_key()
    world.pass_seconds(12 * DAY)
    store.as_key(issued.key).announce_worker("w", ["q"], 1)

    (alert,) = poll_once(store, world.runtime())
    msgspec.json.decode(alert.details, type=Question | Dead | Stalled)  # as version 0.5 does
    poll_once(store, world.runtime())
    assert [each.about for each in store.alerts().alerts] == ["key"]

    store.revoke_key(issued.grant.key_id)
    poll_once(store, world.runtime())
    assert store.alerts().alerts == []


@pytest.mark.parametrize("is_remote", [False, True])
def test_the_recipe_rotates_keys_under_a_running_task(tmp_path, is_remote):
    section = (ROOT / "docs/guides/production.md").read_text().partition("## Rotate API keys")[2]
    issue, rotate = [block.splitlines()[0] for block in section.split("```sh\n")[1:]]
    shutil.copy(ROOT / "deploy/rotate_key.py", tmp_path)
    file = tmp_path / "workers.key"
    calls = []
    env = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}"}

    def shell(command):
        calls.append(command)
        subprocess.run(["sh", "-c", command], cwd=tmp_path, env=env, check=True)

    def flow(context):
        context.step("first", lambda: shell(rotate))
        context.step("second", lambda: shell(rotate))

    with serving(tmp_path) as service, tessera.open(str(service.store)) as owner:
        url = env["TESSERA_STORE"] = f"http://127.0.0.1:{service.port}" if is_remote else str(service.store)
        if is_remote:
            env["TESSERA_KEY_FILE"] = "admin.key"
            (tmp_path / "admin.key").write_text(service.admin)
            shell(rotate.replace("workers", "admin"))
        task_id = tessera.App(owner).task(flow).enqueue().task_id
        shell(issue)
        owner.issue_key(name="workers", queues=["namesake"])
        with tessera.open(url, key=key_files.read(str(file))) as store:
            app = tessera.App(store)
            app.task(flow)
            assert app.worker().run_once().word == "done"

        assert (owner.task(task_id).failures, calls.count(rotate)) == (0, 2)
        keys = owner.keys()
        assert [key.queues for key in keys if key.name == "workers" and not key.revoked_at] == [
            ["namesake"],
            ["default"],
        ]
        assert file.stat().st_mode & 0o777 == 0o600


def test_an_agents_tool_takes_over_the_lease_of_a_revoked_key(store):
    store.define_queue("q")
    store.enqueue(queue="q", kind="k", brief={}, task_id="t")
    old = store.issue_key()
    new = store.as_key(store.issue_key().key)
    arguments = {"task_id": "t", "fencing_token": store.as_key(old.key).claim("q", "w").fencing_token}

    async def execute(tool, arguments):
        return new.door.call(tool.row.name, msgspec.json.encode(arguments))

    with pytest.raises(tessera.errors.ScopeDenied):
        asyncio.run(tool_catalog.run_or_reclaim(execute, internal("heartbeat"), arguments))
    store.revoke_key(old.grant.key_id)
    asyncio.run(tool_catalog.run_or_reclaim(execute, internal("heartbeat"), arguments))
    asyncio.run(
        tool_catalog.run_or_reclaim(execute, internal("submit"), arguments | {"idempotency_key": "key"})
    )

    assert store.task("t").state == "done"
