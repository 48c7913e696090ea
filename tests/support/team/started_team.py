"""A project that `tessera team` has set up, and leads that talk to real MCP servers."""

import json
import re
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import psutil

import tessera
from tessera.agent_programs import PROGRAMS
from tessera.core.locations.repository_store import recorded, repository_of
from tessera.repository.git.clone import SNAPSHOT_REFS
from tessera.repository.git.command import Git
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.started.records import Records
from tessera.team.supervisor.locks import is_held
from tests.server.pages.ui_client import UiClient
from tests.server.running import RunningService
from tests.support.team.mcp_client import META, McpClient
from tests.support.team.project import AGENT
from tests.support.waiting import until

SCRIPTED = {"program": AGENT, "name": "scripted", "count": 2}
ASKS = "waits for the user's answer"
# It saves its prompt, and requests changes for as long as the change has a file `bug`.
_REVIEWER = r"""
prompt=$(cat); echo "$prompt" >> $SCRIPTED_SESSIONS/reviews
id=$(echo "$prompt" | sed -n 's/.*{"review": "\([^"]*\)".*/\1/p' | tail -1)
decision=approve; test -e bug && decision=request-changes
printf '{"review": "%s", "decision": "%s", "comment": "> sh rm -f bug"}' $id $decision
"""
_SHORT_WAITS = """
import sys
if sys.orig_argv[-2:] == ["tessera.team.supervisor.lead_requests", "start"]:
    from tessera.team.supervisor import background
    background.IDLE_SECONDS = background.REST_SECONDS = 1
    background.RETRY_SECONDS_MIN = background.RETRY_SECONDS_MAX = {retry_seconds}
"""


def users_files(root):
    """Return the content of a checkout's files, and of its index, refs and objects."""
    of_git = re.compile(r"\.git/(?!index|sharedindex|HEAD|refs/|packed-refs|objects/|worktrees/|modules/)")
    files = {str(path.relative_to(root)): path for path in root.rglob("*") if path.is_file()}
    names = (name for name in files if not (of_git.match(name) or name.startswith(".tessera/")))
    return {name: files[name].read_bytes() for name in names}


def critic_in(team):
    """Return the settings of a scripted reviewer."""
    script = team.sessions / "critic"
    script.write_text(_REVIEWER)
    return {"command": f"sh {script}", "name": "critic"}


def question_id(status):
    return re.search(r"question_id (\w+)", status)[1]


def continued_as(response):
    """Return the id of the task with which a status or a message says that the work continues, or None."""
    found = re.search(r"^The work continues as task (\S+)\.$", response, re.MULTILINE)
    return found and found[1]


def snapshot_refs(project):
    return sorted(Git(project.state / "git").refs(SNAPSHOT_REFS))


class Lead(McpClient):
    """An agent of an unknown program. It cannot be woken, so it waits in `status`."""

    def start(self, *steps, **arguments):
        """Delegate the scripted agent's steps on a snapshot, and return the task's id."""
        response = self.call("delegate", text="\n".join(["Look", *steps]), worktree="read", **arguments)
        found = re.search(r"elegated as (\S+)\.", response)
        assert found, response
        return found[1]

    def change(self, *steps, title="Change", **arguments):
        """Delegate the scripted agent's steps as a change, and return the task's id."""
        response = self.call("delegate", text="\n".join([title, *steps]), worktree="change", **arguments)
        found = re.search(r"elegated as (\S+)\.", response)
        assert found, response
        return found[1]

    def until(self, task_id, pattern):
        """Return the first status of a task, or of its last follow-up, that matches."""
        seen = []

        def matches():
            nonlocal task_id
            seen[:] = [self.call("status", task_id=task_id, wait_seconds=0.3)]
            if follow_up := continued_as(seen[0]):
                task_id = follow_up
                return False
            return re.search(pattern, seen[0])

        try:
            until(matches, 120)
        except AssertionError:
            raise AssertionError(f"no {pattern!r} in: {seen[0]}") from None
        return seen[0]

    def result(self, task_id):
        return self.until(
            task_id, r"\| (done by|ended without|is still landed|failed|was (cancelled|rejected))"
        )

    def ask(self, *steps, **arguments):
        """Delegate, and return the agent's answer without its quoting."""
        text = self.result(self.start(*steps, **arguments))
        assert "| done by" in text, text
        return "\n".join(line[2:] for line in text.splitlines() if line.startswith(">"))

    def error(self, tool, **arguments):
        response = self.call(tool, **arguments)
        assert response.startswith("{"), response
        document = json.loads(response)
        return f"{document['detail']} {document.get('next', '')}"

    def send(self, tool, **arguments):
        """Call a tool without reading its response."""
        params = {"name": tool, "arguments": arguments, "_meta": META}
        request = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
        self._process.stdin.write(f"{json.dumps(request)}\n")
        self._process.stdin.flush()

    def kill(self):
        self._process.kill()
        self._process.wait()


class Team(ExitStack):
    """A project with a home directory in which `claude` is installed. Closing it kills its processes."""

    def __init__(self, project):
        super().__init__()
        self.project = project
        self.home = project.path.parent / "home"
        self.sessions = project.path.parent / "sessions"
        (self.home / "bin").mkdir(parents=True)
        (self.home / "bin" / "claude").touch(0o755)
        markers = [name for program in PROGRAMS.values() for name in program.marker_variables]
        for name in ("XDG_CONFIG_HOME", "CLAUDE_CONFIG_DIR", "CODEX_HOME", "TESSERA_WORKTREE", *markers):
            project.env.pop(name, None)
        project.env["HOME"] = str(self.home)
        project.env["PATH"] = f"{self.home / 'bin'}:{project.env['PATH']}"
        self.records = Records(repository_of(project.path))
        self.callback(self._kill_all)

    def set_up(self, *agents, **settings):
        """Write `swarm.toml`, and agree to it."""
        self.project.write_config(*(agents or [SCRIPTED]), **settings)
        return self.project.run("team", "claude", "--yes")

    def shorten_waits(self, retry_seconds=3_600):
        """Have idle workers and supervisors exit after a second, and set when blocked tasks are retried."""
        (self.home / "sitecustomize.py").write_text(_SHORT_WAITS.format(retry_seconds=retry_seconds))
        self.project.env["PYTHONPATH"] = str(self.home)

    def serve(self, directory=None):
        """Run `tessera serve`, and return it with an admin's key."""
        store = self.project.env.get("TESSERA_STORE") or recorded(self.records.repository)
        with tessera.open(store) as opened:
            key = opened.issue_key(scopes=["admin"], effect_classes=["read", "write-repo"]).key
        log = self.home / "serve.log"
        process = subprocess.Popen(
            [*TESSERA, "serve"],
            cwd=directory or self.project.path,
            env=self.project.env,
            stdout=subprocess.PIPE,
            stderr=self.enter_context(log.open("a")),
            text=True,
        )
        self.enter_context(process)
        self.callback(process.kill)
        port = int(process.stdout.readline().rpartition(":")[2])
        return RunningService(port, Path(store), log, process, key)

    def python(self, code):
        """Run a program that uses the library in the repository, and return what it prints."""
        command = [sys.executable, "-c", f"import tessera\n{code}"]
        return subprocess.check_output(
            command, cwd=self.project.path, env=self.project.env, text=True
        ).strip()

    def web_ui(self):
        """Run `tessera serve`, and return a client that has signed in."""
        service = self.serve()
        client = self.enter_context(closing(UiClient(service)))
        client.sign_in(service.admin, "/admin")
        return client

    def end_supervisor(self):
        """Stop the supervisor, as a reboot does."""
        if supervisor := self.supervisor():
            supervisor.terminate()
        until(lambda: not (self.supervisor() or is_held(self.records.lock)))

    def lead(self, directory=None, *options, program=TESSERA):
        process = subprocess.Popen(
            [*program, "mcp", "stdio", "--queue", "jobs", *options],
            cwd=directory or self.project.path,
            env=self.project.env,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.enter_context(process)
        self.callback(process.kill)
        return Lead(process)

    def supervisor(self):
        """Return the running supervisor's process, or None."""
        running = self.records.running()
        with suppress(psutil.NoSuchProcess):
            return running and psutil.Process(running.process.pid)

    def workers(self, role="work"):
        """Return the supervisor's worker processes. The role of the merge worker is `land`."""
        found = []
        for child in self.supervisor().children():
            with suppress(psutil.Error):
                found += [child] if child.cmdline()[-1:] == [role] else []
        return found

    def processes(self):
        """Return all processes that have this team's home directory."""
        found = []
        for process in psutil.process_iter():
            with suppress(psutil.Error, OSError):
                is_own = process.environ().get("HOME") == str(self.home)
                found += [process] if is_own and process.status() != psutil.STATUS_ZOMBIE else []
        return found

    def _kill_all(self):
        def has_none():
            found = self.processes()
            for process in found:
                with suppress(psutil.Error):
                    process.kill()
            return not found

        until(has_none)
