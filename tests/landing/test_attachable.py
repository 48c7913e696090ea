"""Which files a sender may attach to a task, and which named ones its agent would lack."""

import os
import subprocess

import pytest

from tessera.core.errors import InvalidRequest
from tessera.landing import attachable

TOKEN = "ghp_" + "a1B2c3D4e5" * 3 + "f6G7h8"


@pytest.fixture
def root(tmp_path):
    root = tmp_path / "checkout"
    (root / "src").mkdir(parents=True)
    (root / ".gitignore").write_text("*.log\n.env\n")
    identity = ["-c", "user.name=Ann", "-c", "user.email=ann@example.org"]
    for command in (["init", "-q"], ["add", "."], [*identity, "commit", "-qm", "Start"]):
        subprocess.run(["git", *command], cwd=root, check=True)
    return root


def refusal(root, *names):
    with pytest.raises(InvalidRequest) as raised:
        attachable.collect(root, names)
    assert raised.value.extra["next"]
    return raised.value.detail


def test_each_spelling_of_a_path_gives_one_file_of_the_checkout(root, tmp_path):
    (root / "app.log").write_bytes(b"\xff\0 crash")
    (root / "src/repro.sh").touch(0o755)
    (tmp_path / "alias").symlink_to(root)
    names = ["app.log", "../app.log", f"{root}/app.log", f"{tmp_path}/alias/app.log", "repro.sh"]

    (log, script), outside = attachable.collect(root / "src", names)

    assert (log.attachment.path, log.content, log.attachment.is_executable) == (
        "app.log",
        b"\xff\0 crash",
        False,
    )
    assert (script.attachment.path, script.attachment.is_executable) == ("src/repro.sh", True)
    assert outside == []


def test_links_and_the_git_directory_lead_outside(root, tmp_path):
    mock = tmp_path / "mock.png"
    mock.write_text("image")
    (root / "link.png").symlink_to(mock)
    (root / "up").symlink_to(tmp_path)

    for name in (str(mock), "../mock.png", "link.png", "up/mock.png"):
        assert attachable.collect(root, [name]).outside == [str(mock)]
    assert attachable.collect(root, [".git/config"]).outside == [f"{root}/.git/config"]


@pytest.mark.parametrize(
    "name", [".env", "a/.env.local", "id_rsa", ".npmrc", ".aws/config", "secrets.yml", "tls.key", "a.p12"]
)
def test_a_secret_is_known_by_its_name_even_behind_a_link(root, name):
    (root / name).parent.mkdir(exist_ok=True)
    (root / name).write_text("words")
    (root / "notes.txt").symlink_to(name)

    assert "may contain a secret" in refusal(root, name)
    assert "may contain a secret" in refusal(root, "notes.txt")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize("secret", [TOKEN, "Zk8qL2vX9pW4mN7r"])
def test_a_secret_is_known_by_its_content_and_is_not_repeated(root, secret, encoding):
    (root / ".env").write_text("DB_PASSWORD=Zk8qL2vX9pW4mN7r\n")
    (root / "app.log").write_text(f"connecting with {secret}\n", encoding=encoding)

    assert "may contain a secret" in refusal(root, "app.log")
    assert secret not in refusal(root, "app.log")


def test_what_is_not_a_small_regular_file_is_refused_before_it_is_read(root):
    os.mkfifo(root / "pipe")
    (root / "loop").symlink_to("loop")
    for name, size in (("huge", 1 << 40), *((f"part{number}", 9_000_000) for number in range(3))):
        with (root / name).open("wb") as file:
            file.truncate(size)

    assert "larger than 10 MB" in refusal(root, "huge")
    assert "larger than 20 MB" in refusal(root, "part0", "part1", "part2")
    assert "not a regular file" in refusal(root, "pipe")
    assert "not a regular file" in refusal(root, "/dev/zero")
    assert "is a directory" in refusal(root, "src")
    assert "No such file" in refusal(root, "missing.png")
    assert "cannot read" in refusal(root, "loop")
    assert "not a path" in refusal(root, "a\0b")
    assert "at most 20" in refusal(root, *map(str, range(10_000)))


def test_new_and_ignored_files_are_told_apart(root):
    for name in ("repro.py", "app.log"):
        (root / name).touch()
    names = ["app.log", ".gitignore", "src", "python", "*.py"]

    assert attachable.untracked_among(root / "src", names) == ["repro.py"]
    assert attachable.untracked_among(root / "src", names, ignored=True) == ["app.log"]


@pytest.mark.parametrize(
    "text",
    [
        "Compare the page with {home}/Shot at 7.50.png.",
        "See '{home}/Shot at 7.50.png', please",
        r"See {home}/Shot\ at\ 7.50.png",
        "![](file://{home}/Shot at 7.50.png)",
        "Use /usr/bin/env and `~/Shot at 7.50.png`",
        "../Shot at 7.50.png:12 and {home}/checkout/.gitignore, not {home}/missing.png",
    ],
)
def test_a_named_file_outside_the_checkout_is_found(root, tmp_path, monkeypatch, text):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "Shot at 7.50.png").touch()

    assert attachable.named_outside(root, text.format(home=tmp_path)) == [f"{tmp_path}/Shot at 7.50.png"]
