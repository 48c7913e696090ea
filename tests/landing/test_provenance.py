"""Each landing gets a signed statement, and `tessera verify` checks commits against it."""

from __future__ import annotations

import base64
import json
import os
import shlex
import subprocess
import sys
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import load_pem_public_key

import tessera
from tessera.changes.change import Cause
from tessera.changes.events import SentBack
from tessera.changes.stored import Landed, Record
from tessera.core.locations import checkout_update
from tessera.core.runtime import real_runtime
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.destinations import Destination
from tessera.landing.provenance import archive, attester, statement
from tessera.landing.provenance.statement import private_key
from tessera.landing.provenance.verification import verify
from tessera.repository.config import Landing
from tessera.repository.git.command import GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.git.state_directory import signing_directory
from tests.support.long_runs import cases
from tests.support.team import landings
from tests.support.team.cli_runner import InProcess, advice_in
from tests.support.team.landings import predicates
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly


def clone_of(project: Project, source: Path) -> tuple[Path, Callable[..., str]]:
    """Return a plain clone, and a function that runs git in it."""
    path = project.path.with_name("clone")
    subprocess.run(["git", "clone", "--quiet", source.as_uri(), path], env=project.env, check=True)

    def git(*args: str, stdin: str = "") -> str:
        return subprocess.check_output(
            ["git", *args], input=stdin, text=True, cwd=path, env=project.env
        ).strip()

    return path, git


def problem(directory: Path, revision: str = "main") -> str:
    """Return why a commit fails verification."""
    result = verify(directory, revision)
    assert (result.ok, result.commits[0].status) == (False, "failed")
    return str(result.commits[0].problem)


def test_envelope() -> None:
    """The signature covers the encoding that DSSE specifies, and no byte of the envelope can change."""
    payload = '{"title": "Größe"}'.encode()
    content = statement.sign(payload, bytes(range(32)))
    envelope = json.loads(content)
    (signature,) = envelope["signatures"]
    assert base64.b64decode(envelope["payload"]) == payload
    assert envelope["payloadType"] == "application/vnd.in-toto+json"
    key = Ed25519PublicKey.from_public_bytes(bytes.fromhex(signature["keyid"].removeprefix("ed25519:")))
    key.verify(base64.b64decode(signature["sig"]), b"DSSEv1 28 application/vnd.in-toto+json 20 " + payload)
    assert statement.open_envelope(content) == (payload, signature["keyid"])
    for place, byte in enumerate(content):
        for other in {byte ^ 1, byte ^ 0x20, byte ^ 0x80, ord(" ")} - {byte}:
            with pytest.raises(ValueError, match=r"envelope|signature"):
                statement.open_envelope(content[:place] + bytes([other]) + content[place + 1 :])


def test_verify_in_a_clone(project: Project, workers: Workers, cli: InProcess, origin: Path) -> None:
    """A squashed landing verifies in a plain clone on another machine, once its key is trusted."""
    workers.sections["provenance"] = {}
    workers.task("a", "mkdir src; echo one > src/a.txt", title="Add a")
    workers.work({"push": "origin"}, model="large")
    workers.land(push="origin", strategy="squash", check="test -e README")
    commit = project.git("rev-parse", "main")
    (result,) = project.store.results("a")
    (facts,) = predicates(project)
    assert facts.pop("recordedAt") >= result.submitted_at
    assert facts == {
        "method": "merge-queue",
        "into": "main",
        "task": {"id": "a", "queue": "fixes", "title": "Add a"},
        "source": result.output["commit"],
        "receipt": {
            "taskId": "a",
            "fencingToken": result.fencing_token,
            "sha256": result.sha256,
            "submittedAt": result.submitted_at,
        },
        "agent": "sh",
        "model": "large",
        "check": {"name": "test -e README", "result": "passed", "commit": commit},
    }
    assert project.branches() == ["main"]
    private = signing_directory() / "private-key"
    assert private.stat().st_mode & 0o777 == 0o600
    key = cli.run("signing-key").strip()
    (name,) = (name for name in project.files(archive.REF) if name.endswith(".intoto.jsonl"))
    portable = json.loads(project.git("show", f"{archive.REF}:{name}"))
    (signature,) = portable["signatures"]
    payload = base64.b64decode(portable["payload"])
    assert signature["keyid"] == ""  # Go verifiers skip a signature with a key id that is not theirs
    load_pem_public_key(cli.run("signing-key", "--pem").encode()).verify(
        base64.b64decode(signature["sig"]),
        b"DSSEv1 28 application/vnd.in-toto+json %d %b" % (len(payload), payload),
    )
    assert json.loads(cli.run("signing-key", "--rotate", "--json"))["public_key"] != key
    output = cli.run("verify", "main", "--receipts")
    assert "`test -e README` passed on this commit" in output
    assert f"Signed by {key} (this machine's key)" in output
    assert "The store has the same receipts" in output

    path, git = clone_of(project, origin)
    with pytest.MonkeyPatch.context() as elsewhere:
        elsewhere.setattr(project, "path", path)
        elsewhere.setitem(project.env, "XDG_STATE_HOME", str(path.with_name("other-state")))
        elsewhere.delitem(project.env, "TESSERA_STORE")
        output = cli.run("verify", "HEAD", code=1)
        assert f"signed by the untrusted key {key}" in output
        (path / "keys.txt").write_text(f"# The team\n{key} laptop\n", "utf-16")
        assert "anyone who can push can change it" in cli.run("verify", "HEAD", "--trust", "keys.txt")
        (advice,) = advice_in(output)
        git(*advice.split()[1:])
        assert "pinned in the local git config" in cli.run("verify", "HEAD")
        assert "untrusted" in cli.run("verify", "HEAD", "--trust", statement.public_key(bytes(32)), code=1)
        assert json.loads(cli.run("verify", "HEAD~..HEAD", "--json"))["ok"]
        assert "names no commit" in cli.run("verify", "HEAD..HEAD", code=1)
        git("branch", "--remotes", "--delete", f"origin/{archive.BRANCH}")
        (advice,) = advice_in(cli.run("verify", "HEAD", code=1))
        git(*advice.split()[1:])
        cli.run("verify", "HEAD")
        assert not path.with_name("other-state").exists()


@cases("object_format", "sha256", "sha1")
def test_tampering(tmp_path: Path, project: Project, object_format: str) -> None:
    """A changed or replaced object fails, as does a changed, misplaced or foreign statement."""
    other = Project(tmp_path / "other", f"--object-format={object_format}")
    landings.finish(other, {"a": {"src/a.txt": "one"}, "b": {"b.txt": "two"}})
    landings.land(other, publish=True, strategy="squash")
    other.store.close()
    path, git = clone_of(other, other.path)
    assert verify(path, "main~2..main").ok

    for name, kind in (("main:src/a.txt", "blob"), ("main:src", "tree"), ("main", "commit")):
        name_id = git("rev-parse", name)
        loose = other.path / ".git" / "objects" / name_id[:2] / name_id[2:]
        original = loose.read_bytes()
        content = zlib.decompress(original)
        loose.chmod(0o600)
        loose.write_bytes(zlib.compress(content[:-1] + bytes([content[-1] ^ 1])))
        expected = f"the content of the {kind} {name_id} was changed and no longer matches its hash"
        assert problem(other.path) == expected
        loose.write_bytes(original)

    blob = git("rev-parse", "main:src/a.txt")
    git("replace", blob, git("hash-object", "-w", "--stdin", stdin="onf\n"))
    (advice,) = advice_in(problem(path))
    git(*advice.split()[1:])

    branch = f"origin/{archive.BRANCH}"
    commit = git("rev-parse", "main")
    listed = git("ls-tree", "-r", "--name-only", branch).split()
    names = sorted((name for name in listed if name.endswith(".json")), key=lambda name: commit not in name)
    own, earlier = (git("show", f"{branch}:{name}") + "\n" for name in names)
    payload = statement.unverified_payload(own.encode())
    changed = base64.b64encode(payload.replace(b"Do ", b"do ")).decode()
    for envelope, why in (
        (own.replace(json.loads(own)["payload"], changed), "the signature does not match"),
        (earlier, "is about another commit"),
        (statement.sign(payload, bytes(32)).decode(), "signed by the untrusted key"),
    ):
        stream = f"commit refs/remotes/{branch}\ncommitter Bot <bot@example.org> 0 +0000\ndata 0\n"
        stream += f"M 644 inline {names[0]}\ndata {len(envelope)}\n{envelope}"
        git("fast-import", "--quiet", "--force", stdin=stream)
        assert why in problem(path)


@pytest.mark.parametrize("strategy", ["merge", "squash", "rebase"])
def test_batch_and_crash(
    project: Project, cli: InProcess, monkeypatch: pytest.MonkeyPatch, strategy: str
) -> None:
    """A batch that is concluded by later leases names the one commit that was checked."""
    start = project.git("rev-parse", "main")
    project.commit("mine.txt", "by hand")
    landings.finish(project, landings.independent(2))
    advance = Destination.advance
    unlink = Path.unlink

    def crash_after_advance(*args: Any) -> bool:
        advance(*args)
        raise GitKilled("killed")

    def crash_after_signing(path: Path, missing_ok: bool = False) -> None:
        if path.suffix == ".json" and path.name != checkout_update.JOURNAL:
            monkeypatch.setattr(Path, "unlink", unlink)
            raise OSError("killed")
        unlink(path, missing_ok)

    monkeypatch.setattr(Destination, "advance", crash_after_advance)
    monkeypatch.setattr(Path, "unlink", crash_after_signing)
    landings.land(project, check="exit 0", strategy=strategy)
    attester.Attester(
        Repository(project.path, real_runtime()), project.store, print, real_runtime(), publishes=False
    ).retry()

    assert len(project.files(archive.REF)) == 4
    assert project.git("log", "--format=%h", "--diff-filter=M", archive.REF) == ""
    (first,) = predicates(project, "main~")
    (last,) = predicates(project)
    assert first["check"] == last["check"]
    assert last["check"]["commit"] == project.git("rev-parse", "main")
    assert "not on this commit" in cli.run("verify", "main~")
    verified = 4 if strategy == "merge" else 2
    assert f"{verified} verified, 1 without a statement" in cli.run("verify", f"{start}..main", code=1)
    if strategy == "merge":
        assert "part of the landing" in cli.run("verify", "main^2")


def test_people_and_the_reported_model_are_named(
    project: Project, workers: Workers, cli: InProcess, tmp_path: Path
) -> None:
    """People's commits survive a force-push and a squash merge in the statement, even if never fetched."""
    remote = landings.SharedRemote(project, tmp_path)
    store = project.store
    workers.task("a", "echo 1 > a.txt; git add .; git commit -qm 'By the agent'; echo 2 > a.txt")
    workers.work()
    agents = landings.submitted(project, "a")
    start = project.git("rev-parse", "main")
    own = project.git("log", "-1", "--format=%an <%ae>", agents["commit"])

    def commit(person: str, parent: str, message: str) -> str:
        name, _, email = person.removesuffix(">").partition(" <")
        env = {
            f"GIT_{role}_{key}": value
            for role in ("AUTHOR", "COMMITTER")
            for key, value in (("NAME", name), ("EMAIL", email))
        }
        command = ["git", "commit-tree", f"{agents['commit']}^{{tree}}", "-p", parent, "-m", message]
        return subprocess.check_output(command, cwd=remote.path, env=project.env | env, text=True).strip()

    project.git("push", "--quiet", "origin", f"{agents['commit']}:refs/heads/pr")
    earlier = commit("Bob <bob@example.org>", agents["commit"], "Fix a typo")
    remote.git("update-ref", "refs/heads/pr", earlier)
    repository = Repository(project.path, real_runtime(), Landing(push="origin"))
    repository.remote.fetch("pr")
    job = 'os.environ["TESSERA_TASK_ID"], int(os.environ["TESSERA_FENCING_TOKEN"]), "job", "reported-model"'
    report_usage = shlex.join(
        [sys.executable, "-c", f"import os, tessera; tessera.open().register_job({job})"]
    )
    record = Record("pr", url="https://forge.example/1", head=earlier)
    token = store.claim("fixes", "lander", addresses=[DEFAULT_LANDER]).fencing_token
    event = SentBack("Revise it.", Cause.PULL_REQUEST, pull_request=record)
    store.advance_code_change("a", event, fencing_token=token)
    workers.work({"push": "origin"}, command=f"{report_usage}; echo 3 > a.txt")
    signer = attester.Attester(repository, store, print, real_runtime(), publishes=False)
    found = store.code_change("a")
    context = SimpleNamespace(store=store, lease=SimpleNamespace(task_id="a", brief={}))
    work = found.change.work
    candidate = Candidate(found.task, agents, work, "Do a", context, found.change, "a", found.rounds, ("a",))
    store.cancel("a", "A statement waits for the end of its task.")

    def contributors(head: str) -> list[str]:
        merged = commit("Forge <forge@example.org>", start, f"Squash {head}")
        remote.git("update-ref", "refs/pull/1/head", head)
        remote.git("update-ref", "refs/heads/main", merged)
        repository.remote.fetch("main")
        signer.record(candidate, Landed(merged, "main", "b", pull_request=record.url, head=head))
        signer.finish()
        output = cli.run("verify", merged)
        assert "(reported-model)" in output
        return [line.split(maxsplit=1)[1] for line in output.splitlines() if "Contributor" in line]

    assert contributors(commit(own, earlier, "Revise\n\nTask: a")) == ["Bob <bob@example.org>"]
    assert contributors(commit(own, start, "Squashed by hand")) == sorted([own, "Bob <bob@example.org>"])


def test_work_that_was_found(project: Project, cli: InProcess) -> None:
    """A person's commit does not verify just because it has a task's work, and claims no check."""
    landings.finish(project, {"a": {"a.txt": "same"}, "b": {"a.txt": "same", "b.txt": "two"}})
    project.git("merge", "--quiet", "--ff-only", "tessera/b/1")
    landings.land(project, check="exit 0", strategy="squash")
    assert [(facts["method"], facts.get("check")) for facts in predicates(project)] == [("found", None)]
    assert "has no record of making it" in cli.run("verify", "main", code=1)


def test_failures_are_retried(project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither a damaged key nor a rejected push holds up a landing. The idle lander catches up."""
    monkeypatch.setattr(attester, "RETRY_SECONDS", 0)
    monkeypatch.setattr("tessera.landing.merging.turns.POLL_SECONDS", 0.1)
    remote = landings.SharedRemote(project, tmp_path)
    hook = remote.hook("update", f'test "$1" != refs/heads/{archive.BRANCH}')
    private_key()
    (signing_directory() / "private-key").write_text("damaged-secret")
    landings.finish(project, {"a": {"a.txt": "one"}})
    with landings.lander(project, publish=True, push="origin", batch=1) as messages:
        until(lambda: messages and "cannot sign" in messages[-1], "the signing to fail")
        assert project.store.task("a").state == "done"
        private_key(rotate=True)
        until(lambda: "cannot publish" in messages[-1], "the push to fail")
        hook.unlink()
        until((remote.path / "refs" / "heads" / archive.BRANCH).exists, "the push")
    signing, pushing = (message for message in messages if message.startswith("warning"))
    assert signing.endswith("tessera signing-key --rotate")
    assert "damaged-secret" not in signing
    assert "hook declined" in pushing
    assert verify(remote.path, "main").ok


@pytest.mark.parametrize("push", [None, "origin"])
def test_the_new_branch_is_mentioned_once(project: Project, origin: Path, push: str | None) -> None:
    """Later landings and later landers do not mention it again."""
    repository = Repository(project.path, real_runtime(), Landing(push=push))
    messages = []
    for task_id in "ab":
        archive.add(repository.checkout.git, {archive.file_name("f" * 40, task_id): b"statement"})
        attester.Attester(repository, project.store, messages.append, real_runtime(), publishes=True).retry()
    (message,) = messages
    assert message.startswith(f"created the branch tessera-provenance{' on origin' if push else ''}, for")


def test_undo_names_every_ref_with_statements(project: Project, cli: InProcess) -> None:
    refs = (archive.REF, f"refs/heads/{archive.BRANCH}")
    for ref in refs:
        project.git("update-ref", ref, "HEAD")
    project.write_config()
    output = cli.run("down", "--undo")
    assert all(f"git update-ref -d {ref}\n" in output for ref in refs)


def test_machines(project: Project, origin: Path, tmp_path: Path) -> None:
    """Machines that publish concurrently lose nothing, and a landing that all have signed has one file."""
    shared = archive.file_name("f" * 40, "task")

    def publish(number: int) -> None:
        path = tmp_path / f"machine-{number}"
        subprocess.run(["git", "clone", "--quiet", origin, path], env=project.env, check=True)
        repository = Repository(path, real_runtime(), Landing(push="origin"))
        assert repository.remote is not None
        own = archive.file_name(f"{number:040}", "task")
        archive.add(
            repository.checkout.git,
            {own: b"own", own.replace(".json", archive.PORTABLE): b"copy", shared: b"%d" % number},
        )
        archive.push(repository.checkout.git, repository.remote, real_runtime())

    with ThreadPoolExecutor() as pool:
        list(pool.map(publish, range(3)))
    assert len(project.git("-C", str(origin), "ls-tree", "-r", "--name-only", archive.BRANCH).split()) == 7


def test_receipt_after_retention(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """The receipt is compared with what retention has kept, and a store without it fails."""
    landings.finish(project, {"a": {"a.txt": "one"}})
    landings.land(project)
    project.store.set_retention("tasks", "*", 0)
    project.store.remove_expired()
    assert project.store.removed_task("a").receipts
    assert "The store has the same receipts" in cli.run("verify", "main", "--receipts")
    with tessera.open(tmp_path / "other.db") as store:
        assert "the store has no task a" in str(verify(project.path, "main", store=store).commits[0].problem)
        store.define_queue("fixes")
        store.enqueue(queue="fixes", kind="code", brief={}, task_id="a")
        store.submit("a", store.claim("fixes", "agent").fencing_token, {}, "a")
        assert "a different receipt" in str(verify(project.path, "main", store=store).commits[0].problem)


@pytest.mark.external
def test_key_is_hidden_from_the_sandbox(project: Project, workers: Workers, tmp_path: Path) -> None:
    """Setup, the agent and the check cannot read the key, even if the settings name its directory."""
    secret = private_key().hex()
    seen = tmp_path / "seen"
    seen.mkdir()

    def probe(name: str) -> str:
        return f"(cat {signing_directory()}/private-key; env) > {seen}/{name} 2>&1"

    workers.sandbox = {
        "read": [str(tmp_path), str(signing_directory())],
        "write": [str(seen), str(tmp_path / "scripts")],
    }
    workers.workspace = {"setup": probe("setup")}
    workers.task("a", f"{probe('agent')} || true; echo one > a.txt")
    messages = workers.drain(check=probe("check"))
    assert verify(project.path, "main").ok
    assert sorted(os.listdir(seen)) == ["agent", "check", "setup"]
    for file in (*seen.iterdir(), *tmp_path.glob("tessera.db*")):
        assert secret.encode() not in file.read_bytes()
    assert secret not in messages
