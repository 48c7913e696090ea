"""An agent gets what the lead's checkout has, or both are told what is missing, in any kind of repository."""

import os
import shutil
import socket
import subprocess
from unittest import mock

import pytest

from tessera.core.redaction import Redactor
from tessera.core.runtime import real_runtime
from tessera.landing import uncommitted
from tessera.repository.config import Landing
from tessera.repository.git.repository import Repository
from tessera.team.lead import new_tasks
from tests.support.team import git_crypt
from tests.support.team.started_team import users_files

pytestmark = pytest.mark.costly

SECRET = "ghp_" + "u8Jq2LmZx7Rt4Vb1Nc9Kd3Hs6Wf0Ye5PaGo1"
DIFF = "git diff HEAD --binary --no-renames --no-textconv --ignore-submodules"
ALL_FILES = "git cat-file --batch-all-objects --batch; find . -type f -exec cat {} +"
ODD_NAMES = r"""'caf\351' 'a\nb' ' a ' '\055rf' ':(top)*' '"q"' 'ü\\'"""
LIBRARY = (
    "git init -q ../lib; echo 1 > ../lib/a; git -C ../lib add a; git -C ../lib commit -qm One;"
    "git -c protocol.file.allow=always submodule -q add ../lib lib; git commit -qm Library;"
)
CONFLICT = (
    "git switch -qc other; echo theirs > a; echo new > n; git rm -q d/b; git add .; git commit -qm Theirs;"
    "git switch -q main; echo ours | tee a > d/b; git commit -qam Ours;"
)
CHANGES = {
    "none": "",
    "detached": "git switch -q --detach; git commit -q --allow-empty -m Mine; echo 2 > a",
    "merge": f"{CONFLICT} ! git merge other",
    "rebase": f"{CONFLICT} ! git rebase other",
    "staged": "echo 2 > a; echo new > n; git add .",
    "staged and undone": "echo 2 > a; echo new > n; git add .; echo 1 > a; rm n",
    "intent to add": "echo new > n; git add -N n",
    "deleted": "rm a; git rm -qr d",
    "renamed": "git mv a z; mv d e",
    "no longer tracked": "git rm -q --cached a; echo a > .gitignore; echo private > a",
    "ignored but added": "echo n > .gitignore; echo new > n; git add -f n",
    "file to directory": "rm a; mkdir a; echo new > a/n",
    "file to empty directory": "rm a; mkdir a",
    "directory to file": "rm -r d; echo new > d",
    "directory to link": "mv d ../outside; ln -s ../outside d",
    "modes": "chmod +x a; touch n; chmod +x n",
    "links": "ln -s d/b in; ln -s ../sessions out; ln -s missing broken; rm a; ln -s README a",
    "names": f'for n in {ODD_NAMES}; do echo 1 > "$(printf "$n")"; done',
    "binary": r"printf '\0\377' > a",
    "sparse": "git sparse-checkout set --sparse-index user; echo 2 > a",
    "assume unchanged": "git update-index --assume-unchanged a; echo private > a",
    "skip worktree": "git update-index --skip-worktree a; echo private > a",
    "split index": "git config core.splitIndex true; git update-index --split-index; echo 2 > a",
    "autocrlf": r"git config core.autocrlf true; printf '1\r\n2\r\n' | tee a > n",
    "attributes": r"echo '* text eol=crlf' > .gitattributes; printf '1\r\n2\r\n' | tee a > n",
    "clean submodule": f"{LIBRARY} echo 2 > a",
    "removed submodule": f"{LIBRARY} git rm -q lib",
}


class Checkout:
    """A lead's checkout, on whose snapshots a shell command runs in this process."""

    def __init__(self, project, workers):
        self.project = project
        self.workers = workers
        self.path = project.path
        self.landing = {}
        self.sh("mkdir d; echo 1 | tee a > d/b; git add .; git commit -qm Files")

    def sh(self, script):
        """Run commands as the user, and return their output."""
        result = subprocess.run(
            ["sh", "-ec", script], cwd=self.path, env=self.project.env, capture_output=True, check=False
        )
        assert result.returncode == 0, result.stderr
        self.project.user.record()
        return result.stdout

    def expected(self):
        """Return the diff of the user's changes and new files."""
        copy = self.project.path.with_name("index")
        return self.sh(
            f"cp -p $(git rev-parse --git-dir)/index {copy}; export GIT_INDEX_FILE={copy};"
            f"git ls-files -oz --exclude-standard | xargs -0r git --literal-pathspecs add -N --; {DIFF}"
        )

    def ask(self, script):
        """Return what an agent's script prints. Set `omitted` to what the lead and the agent were told."""
        before = users_files(self.workers.checkout), users_files(self.path)
        with mock.patch.dict(os.environ, self.project.env, clear=True):
            repository = Repository(self.workers.checkout, real_runtime(), Landing(**self.landing))
            call = uncommitted.take_snapshot(repository, self.path, Redactor([]), "")
        output = self.project.path.with_name("sessions") / "output"
        self.workers.scripts("look", f"({script}) > {output}; echo Seen.")
        brief = new_tasks.started_fields({}, call)["brief"]
        self.project.store.enqueue(queue="fixes", kind="task", brief=brief, task_id="look")
        messages = self.workers.work({"into": "main", **self.landing})
        assert self.project.store.task("look").state == "done", (messages, self.workers.errors("look"))
        assert (users_files(self.workers.checkout), users_files(self.path)) == before
        assert self.project.worktrees() == []
        self.omitted = list(call.snapshot.omitted)
        (self.prompt,) = self.workers.prompts("look")
        assert all(each in self.prompt for each in self.omitted)
        return output.read_bytes()

    def assert_same(self):
        expected = self.expected()
        assert self.ask(DIFF) == expected
        assert self.omitted == []


@pytest.fixture
def checkout(project, workers):
    return Checkout(project, workers)


@pytest.mark.parametrize("change", CHANGES)
def test_the_agent_sees_the_leads_diff(checkout, change):
    checkout.sh(CHANGES[change])
    checkout.assert_same()


def test_a_lead_in_a_subdirectory_gives_the_whole_checkout(checkout):
    checkout.sh("echo 2 | tee a > d/b")
    checkout.path /= "d"
    checkout.assert_same()
    assert "works in the subdirectory d." in checkout.prompt


def test_a_lead_in_a_linked_worktree_gives_that_one(checkout):
    checkout.sh("git worktree add -q --detach ../linked; echo main > a")
    checkout.path = checkout.path.with_name("linked")
    checkout.sh("echo 2 > d/b; git commit -qam Linked; echo linked > a")
    checkout.assert_same()


@pytest.mark.parametrize("option", ["--depth=1", "--filter=blob:none"])
def test_an_incomplete_clone_needs_no_remote(checkout, option):
    checkout.sh("echo 2 > a; git commit -qam Two; git config uploadpack.allowFilter true")
    checkout.sh(f"GIT_NO_LAZY_FETCH=0 git clone -q {option} file://$PWD ../clone")
    checkout.path = checkout.workers.checkout = checkout.path.with_name("clone")
    checkout.sh(f"git remote set-url origin ../gone; echo 3 > a; echo {SECRET} > key; git add key")

    seen = checkout.ask(f"cat a; {ALL_FILES}")

    assert seen.startswith(b"3\n")
    assert SECRET.encode() not in seen


def test_an_unreachable_remote_is_not_needed(checkout):
    checkout.sh("git remote add origin ../gone; echo 2 > a")
    checkout.landing = {"push": "origin"}
    checkout.assert_same()


@pytest.mark.external
def test_lfs_files_have_their_content(checkout):
    checkout.sh("git lfs install --local; git lfs track '*.bin'; echo old | tee a.bin > b.bin; git add .")
    checkout.sh("git commit -qm Large; echo new | tee b.bin > c.bin")
    assert checkout.ask("cat *.bin; git diff --name-only") == b"old\nnew\nnew\nb.bin\nc.bin\n"


def test_git_crypt_files_have_their_content(checkout, project):
    git_crypt.init(project)
    checkout.sh("echo '*.txt filter=git-crypt' > .gitattributes; echo old | tee a.txt > b.txt; git add .")
    checkout.sh("git commit -qm Encrypted; echo newer > b.txt")
    assert checkout.ask("cat *.txt; git diff --name-only") == b"old\nnewer\nb.txt\n"


@pytest.mark.parametrize(
    ("change", "omitted"),
    [
        (f"{LIBRARY} echo 2 > lib/a", "lib (another repository)"),
        (f"{LIBRARY} git -C lib commit -q --allow-empty -m Moved", "lib (another repository)"),
        ("git init -q nested; touch nested/a", "nested/ (another repository)"),
        ("truncate -s 2M huge", "huge (larger than 1 MB)"),
        ("rm a; mkfifo a", "a (not a regular file)"),
        ("echo 2 > d/b; git add d; git sparse-checkout set user", "d/b (outside the sparse checkout)"),
    ],
)
def test_both_are_told_what_is_left_out(checkout, change, omitted):
    checkout.landing = {"max_file_mb": 1}
    checkout.sh(change)
    assert checkout.ask("git status --short") == b""
    assert checkout.omitted == [omitted]


@pytest.mark.parametrize(
    ("change", "omitted"),
    [
        ("echo $S > n", ["n"]),
        ("echo $S >> a", ["a"]),
        ("echo $S > n; git add n", ["n"]),
        ("echo $S > n; git add n; git gc -q; echo 2 > n", []),
        ("echo $S > a; git stash -q", []),
        ("echo A=$P > .env", [".env"]),
        ("echo A=1 > d/.env; git add d; git commit -qm Settings; echo B=$P >> d/.env", ["d/.env"]),
        ("echo $P > n; echo n | tee .gitignore > .worktreeinclude", []),
        ("echo $P > user/ignored", []),
    ],
)
def test_a_secret_is_in_no_file_and_no_object(checkout, change, omitted):
    password = "k3Jx9vQ2mTz7"
    checkout.workers.workspace = {"copy": ["user/ignored"]}
    checkout.sh(f"S={SECRET} P={password}; {change}")

    seen = checkout.ask(ALL_FILES).decode(errors="replace")

    assert "A project." in seen
    assert SECRET not in seen
    assert password not in seen
    assert checkout.omitted == [f"{name} (may contain a secret)" for name in omitted]


def test_a_committed_secret_does_not_hide_an_edit(checkout):
    checkout.sh(f"echo {SECRET} > a; git commit -qam Key; echo 2 >> a")
    checkout.assert_same()


@pytest.mark.slow
def test_many_changed_files(checkout):
    for number in range(10_000):
        checkout.project.write(
            f"many/{number % 100}/{number}.py", f"value_{number} = compute({number})\n" * 150
        )
    assert checkout.ask("git diff --name-only | wc -l").strip() == b"10000"


def test_tasks_survive_the_leads_worktree(team, project):
    team.set_up()
    linked = project.path.with_name("linked")
    project.git("worktree", "add", "--quiet", "-b", "topic", str(linked))
    (linked / "README").write_text("Linked.\n")
    lead = team.lead(linked)
    task_id = lead.start("await go", "show cat README")
    lead.until(task_id, "is working")

    shutil.rmtree(linked)
    team.supervisor().kill()
    (team.sessions / "go").touch()

    assert "done by" in lead.until(task_id, "done by|No agent can start")
    assert "no longer exists" in lead.error("delegate", text="More", worktree="read")


def test_a_bare_repository_with_a_detached_worktree_and_a_forge(team, project):
    root = project.path
    project.git("clone", "--quiet", "--bare", ".", "../bare.git")
    project.git("-C", "../bare.git", "worktree", "add", "--quiet", "--detach", "../linked")
    project.git("-C", "../bare.git", "remote", "set-url", "origin", "../gone")
    with mock.patch.object(project, "path", root.with_name("linked")), socket.socket() as unreachable:
        unreachable.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{unreachable.getsockname()[1]}/ann/project"
        forge = {"kind": "gitea", "url": url, "pull_requests": {}}
        team.set_up(landing={"push": "origin"}, forge=forge)
        project.write("README", "Linked.")
        assert team.lead().ask("show cat README") == "Linked."


@pytest.mark.external
def test_the_sandbox_hides_what_the_snapshot_lacks(checkout):
    checkout.sh(f"echo {SECRET} > key; git add key; ln -s $PWD/key link; echo 2 > a")
    checkout.workers.sandbox = {
        "write": [str(checkout.path.with_name(each)) for each in ("scripts", "sessions")]
    }

    seen = checkout.ask(f"git diff --name-only; cat link || true; {ALL_FILES}")

    assert seen.startswith(b"a\nlink\n")
    assert SECRET.encode() not in seen
