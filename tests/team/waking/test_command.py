"""`tessera wake bridge` as a process."""

import re
import shlex
import subprocess
from pathlib import Path

import pytest

import tessera
from tests.server.running import serving
from tests.wake.conftest import until

pytestmark = pytest.mark.costly


UNIT = Path(__file__).parents[3] / "deploy/systemd/tessera-bridge.service"


def test_the_systemd_command_needs_only_a_queue_key_and_outlives_the_service(daemon, tmp_path):
    daemon.start()
    inbox = tmp_path / "inbox"
    daemon.register("file", {"path": str(inbox)})
    (tmp_path / ".config/tessera").mkdir(parents=True)
    (tmp_path / ".config/tessera/wakes.toml").write_text('[[rule]]\nname = "all"\nwake = "api"')
    words = shlex.split(re.search("ExecStart=.* wake (.*)", UNIT.read_text())[1].replace("%h", str(tmp_path)))
    with serving(tmp_path) as service:
        service.enqueue(service.queue("hidden"), task_id="hidden")
        service.enqueue(service.queue("mine"), task_id="mine")
        env = {
            "TESSERA_STORE": f"http://127.0.0.1:{service.port}",
            "TESSERA_KEY": service.key(queues=["mine"]),
        }

    with daemon.fork(*words, env=daemon.env | env, stderr=subprocess.PIPE, text=True) as bridge:
        try:
            assert "waiting for the store" in bridge.stderr.readline()
            with serving(tmp_path, port=service.port):
                assert "Task mine on queue mine" in until(
                    lambda: inbox.exists() and inbox.read_text(), "a wake"
                )
                refused = daemon.env | env | {"TESSERA_KEY": env["TESSERA_KEY"][:-4] + "0000"}
                with daemon.fork(*words, env=refused, stderr=subprocess.PIPE, text=True) as other:
                    assert "unauthorized" in other.communicate()[1]
        finally:
            bridge.kill()

    assert "hidden" not in inbox.read_text()  # it is the older task, so its wake would have come first


def test_doctor_reports_a_rule_until_it_can_choose_an_agent(daemon, tmp_path):
    daemon.start()
    for name in "ab":
        daemon.register("file", {"path": str(tmp_path / name)}, name=name)
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={})
    (rules := tmp_path / "rules.toml").write_text('[[rule]]\nname = "r"\nwake = "api"\n')
    bridge = ("bridge", "--store", str(tmp_path / "store.db"), "--rules", str(rules), "--once")

    daemon.run(*bridge)
    assert re.search('LOOK bridge: rule r: .* set `endpoint = "any"`', daemon.run("doctor", code=1).stdout)

    rules.write_text(rules.read_text() + 'endpoint = "any"')
    daemon.run(*bridge)
    assert "bridge:" not in daemon.run("doctor").stdout
    assert len(daemon.client.call("history")["messages"]) == 1
