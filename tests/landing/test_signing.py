"""Commits that land are signed if the user signs commits."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.long_runs import cases
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.external


REFUSE_UNSIGNED = """\
#!/bin/sh
while read -r old new ref; do
  for commit in $(git rev-list "$new" --not --all 2> /dev/null); do
    git cat-file commit "$commit" | grep -q '^gpgsig' || { echo "$commit is not signed"; exit 1; }
  done
done
"""


@pytest.fixture(autouse=True)
def key(project: Project, tmp_path: Path) -> Path:
    """A new SSH key with which the project signs commits."""
    key = tmp_path / "key"
    signers = tmp_path / "allowed_signers"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    signers.write_text(f"ann@example.org {key.with_suffix('.pub').read_text()}")
    project.git("config", "gpg.format", "ssh")
    project.git("config", "gpg.ssh.allowedSignersFile", str(signers))
    project.git("config", "user.signingKey", str(key))
    project.git("config", "commit.gpgSign", "true")
    return key


def signatures(project: Project) -> set[str]:
    """Return the signature states of the commits that have landed: G for good, N for none."""
    return set(project.git("log", "--format=%G?", "user-topic..main").split())


@cases("strategy", None, "rebase", "squash", always=2)
def test_a_remote_that_requires_signatures_accepts_the_work(
    project: Project, workers: Workers, origin: Path, strategy: str | None
) -> None:
    """That includes a commit that the agent made without a signature, and work that was sent back."""
    project.write(f"{origin}/hooks/pre-receive", REFUSE_UNSIGNED, executable=True)
    workers.task("a", "echo a > shared.txt")
    workers.task(
        "b", "echo b > shared.txt; git add .; git commit -nqm Own --no-gpg-sign", "echo both > shared.txt"
    )
    workers.task("c", "echo c > c.txt", depends_on=["a"])

    workers.drain(strategy=strategy, push="origin")

    assert project.git("-C", str(origin), "show", "main:shared.txt", "main:c.txt") == "both\nc"
    assert signatures(project) == {"G"}


@pytest.mark.parametrize("sign", [False, True])
def test_the_setting_overrides_git_config(project: Project, workers: Workers, sign: bool) -> None:
    """`sign` applies whatever `commit.gpgSign` is."""
    project.git("config", "commit.gpgSign", str(not sign))
    workers.task("a", "echo one > a.txt")

    workers.drain(sign=sign)

    assert signatures(project) == {"G" if sign else "N"}


def test_a_broken_signer_only_warns_by_default(project: Project, workers: Workers, key: Path) -> None:
    """Earlier releases never signed, so a team whose signer needs a passphrase keeps working."""
    key.unlink()
    workers.task("a", "echo one > a.txt")

    messages = workers.drain()

    assert "unsigned" in messages
    assert signatures(project) == {"N"}


@cases("strategy", "merge", "squash")
def test_required_signing_waits_for_the_signer(
    project: Project, workers: Workers, key: Path, strategy: str
) -> None:
    """Nothing unsigned lands, no failure is counted, and the agent does not repeat its work."""
    locked = key.rename(key.with_name("locked"))
    workers.task("a", "echo one > a.txt")

    workers.drain(sign=True, strategy=strategy)
    assert "sign" in workers.problem()
    assert project.files() == ["README"]
    locked.rename(key)
    workers.drain(sign=True, strategy=strategy)

    assert (signatures(project), len(workers.prompts("a"))) == ({"G"}, 1)


def test_a_refused_push_moves_no_branch(project: Project, workers: Workers, origin: Path) -> None:
    """With signing turned off, `main` must not get a commit that the remote will never accept."""
    project.write(f"{origin}/hooks/pre-receive", REFUSE_UNSIGNED, executable=True)
    workers.task("a", "echo one > a.txt")

    workers.drain(sign=False, push="origin")

    assert "is not signed" in workers.errors("a")[-1]
    assert project.files() == ["README"]
