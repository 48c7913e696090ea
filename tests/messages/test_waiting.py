"""Waiting for mail, on simulated time."""

import pytest
from click.testing import CliRunner

from tessera import messages
from tessera.cli.main import main


@pytest.fixture
def mail(cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("TESSERA_CATALOG", str(tmp_path / "catalog"))
    monkeypatch.setattr("tessera.messages.mail.real_runtime", lambda: cluster.runtime)
    with messages.open(tmp_path / "catalog") as mail:
        for name in "abc":
            mail.add_agent(f"dev.{name}")
        yield mail


def test_ls_waits_for_a_matching_message(cluster, mail):
    def write():
        for sender in "cb":
            cluster.sleep(10)
            mail.send(f"dev.{sender}", "dev.a", "hello", subject=f"greetings from {sender}")

    cluster.node().spawn(write)
    result = CliRunner().invoke(main, ["message", "ls", "dev.a", "--from", "dev.b", "--wait", "600"])

    assert ("greetings from b" in result.stdout, "greetings from c" in result.stdout) == (True, False)
    assert 20 <= cluster.now < 20.5


def test_the_list_is_empty_after_the_timeout(cluster, mail):
    assert (mail.ls("dev.a", wait_seconds=5), round(cluster.now)) == ([], 5)


def test_a_url_is_not_a_catalog(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = CliRunner().invoke(main, ["message", "agents", "add", "a.b", "--catalog", "http://127.0.0.1:1"])

    assert (result.exit_code, list(tmp_path.iterdir())) == (1, [])
    assert "not a URL" in result.stderr
