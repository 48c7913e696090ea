"""The program that a lead's MCP server runs to start agents, repair the settings or list models.

Its argument is `start`, `repair` or `models`. Requests and responses are lines of JSON on stdin and stdout.
For `start`, it chooses the branch of a delegated change and finds the files that its agent will lack. It then
forks the background supervisor, unless a supervisor is running.

The *lead* is the agent in the user's terminal that delegates tasks. The *consent* is the settings that the
user has agreed to, and a *snapshot* is a copy of the lead's checkout with its uncommitted changes.
"""

from __future__ import annotations

import hashlib
import os
import re
import select
import signal
import sys
import traceback
import unicodedata
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera import opening
from tessera.api.untrusted import quote
from tessera.changes.assignments import Assignment, Merge
from tessera.changes.git_history import reflog
from tessera.changes.git_history.reader import Reader
from tessera.core import key_files, redaction
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.locations import git_layout, repository_store, store_urls
from tessera.core.runtime import Runtime, real_runtime
from tessera.core.timestamps import rfc3339
from tessera.landing import uncommitted
from tessera.landing.uncommitted import printable
from tessera.repository.config import FILE, Landing, TeamConfig, Workspace
from tessera.repository.git.checkout import BRANCH_PREFIXES, HEADS, TAKE_OVER_PREFIX, Checkout
from tessera.repository.git.checkout_files import flush
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.processes import known_secrets
from tessera.repository.workspace import included_files
from tessera.team.setup import agreed_settings
from tessera.team.started.records import (
    Consent,
    Listing,
    Place,
    Records,
    Repair,
    Start,
    Started,
    SupervisorReport,
)
from tessera.team.supervisor import locks, processes, progress, specs
from tessera.team.verification.baseline import describe_baseline
from tessera.wake.presence import this_process

LOG_BYTES_MAX: Final = 2_000_000  # a longer log is emptied at the next start
LOCK_SECONDS_MAX: Final = 90  # for an exiting supervisor, which first stops its workers
LOCK_POLL_SECONDS: Final = 0.05
EXIT_POLL_SECONDS: Final = 1.0
_UP_IS_RUNNING: Final = (
    "`tessera up` was started before `tessera team`, or with another store. Restart it, or stop it and run"
    " `tessera team`."
)
BRANCH_WORDS_MAX: Final = 5
BRANCH_CHARS_MAX: Final = 40
_ANOTHER: Final = "Choose another name."
_QUOTED: Final = re.compile(r"""[`"]([^`"\n\0]{1,255})[`"]""")
# A word counts only if it looks like a path, because "build" or "data" is usually just a word.
_WORD: Final = re.compile(r"""[^\s`"'()\[\]<>,;:#@\0]+""")


def main() -> None:
    """Carry out the requests of the kind that the argument names."""
    kind = sys.argv[1]
    repository = repository_store.repository_of(Path.cwd())
    if repository is None or git_layout.is_agents_process():
        action = "propose settings" if kind == "repair" else "start agents"
        sys.exit(f"only a lead in a git repository can {action}")
    records = Records(repository)
    runtime = real_runtime()
    if kind == "start":
        _serve_starts(records, runtime)
    elif kind == "repair":
        from tessera.team.supervisor.settings_repair import repair

        _respond(repair(msgspec.json.decode(sys.stdin.buffer.read(), type=Repair), records, runtime))
    else:
        from tessera.team.supervisor.model_listing import list_models  # its SDK takes a second to load

        _respond(list_models(msgspec.json.decode(sys.stdin.buffer.read(), type=Listing), records, runtime))


def _respond(response: msgspec.Struct) -> None:
    os.write(sys.stdout.fileno(), b"\n")  # ends any warning on the same stream
    sys.stdout.buffer.write(msgspec.json.encode(response) + b"\n")
    sys.stdout.flush()


def _serve_starts(records: Records, runtime: Runtime) -> None:
    """Respond to each `Start` on stdin, until stdin ends or no supervisor is running."""
    directory = Path.cwd()
    while line := sys.stdin.buffer.readline():
        request = msgspec.json.decode(line, type=Start)
        try:
            os.chdir(directory)  # it may have been replaced
            response = _prepare(request, records, runtime)
            if records.running() and records.needs_start(renews=request.renews):
                locks.end(records.lock, signal.SIGTERM)
            if not records.running() and (problem := _fork_supervisor(records, runtime)):
                response = Started(problem)
        except (TesseraError, GitError, OSError) as error:
            advice = error.extra.get("next", "") if isinstance(error, TesseraError) else ""
            response = Started(_error_text(error), advice=str(advice))
        _respond(response)
        while not select.select([sys.stdin], [], [], EXIT_POLL_SECONDS)[0]:
            if not records.running():
                return


def _prepare(request: Start, records: Records, runtime: Runtime) -> Started:
    """Check the consent, and describe the lead's checkout for the task, if the request has one."""
    consent, settings, notice = agreed_settings.approved(records)
    root = Path(consent.root)
    if not records.running():
        _require_permission(records, root)
    if request.worktree is None:
        return Started()
    directory = Path.cwd()
    checkout = Checkout(directory)
    no_ignored_files = Workspace(include=())  # a snapshot has none
    workspace = no_ignored_files if request.worktree == "read" else settings.workspace
    named = _ignored_files_in(checkout, directory, request.text, workspace)
    ignored = [name for name in named if name not in request.attached]
    if request.worktree == "read":
        return Started(call=_snapshot(records, consent, settings, ignored, runtime), notice=notice)
    merge = describe_change(
        checkout, directory, settings.landing, request.text, request.place, ignored, request.attached
    )
    if merge.is_uncommitted and (snapshot := _snapshot(records, consent, settings, (), runtime).snapshot):
        omitted = tuple(each for each in snapshot.omitted if not each.startswith(f"{FILE} "))
        merge = msgspec.structs.replace(merge, missing=omitted)
    owner = checkout if checkout.root == root else Checkout(root)
    baseline = describe_baseline(records, owner, settings, merge.base or merge.target)
    return Started(call=Assignment(merge=merge), notice=notice, baseline=baseline)


def _snapshot(
    records: Records, consent: Consent, settings: TeamConfig, ignored: Sequence[str], runtime: Runtime
) -> Assignment:
    repository = Repository(Path(consent.root), runtime, settings.landing, forge=settings.forge)
    secrets = known_secrets.of_worker(specs.lander_spec(settings, records.repository.root), runtime)
    return uncommitted.take_snapshot(
        repository, Path.cwd(), redaction.Redactor(secrets), consent.created, ignored
    )


def _require_permission(records: Records, root: Path) -> None:
    if refusal := records.refusal():
        raise InvalidRequest(refusal)
    if locks.is_held(locks.up_lock(root)):
        raise InvalidRequest(_UP_IS_RUNNING)


def _fork_supervisor(records: Records, runtime: Runtime) -> str:
    """Start the supervisor, and wait until its report exists. Return why it cannot run, or ""."""
    reading, writing = os.pipe()
    if child := os.fork():
        os.close(writing)
        os.waitpid(child, 0)
        with open(reading, errors="replace") as output:
            return output.read().strip()
    os.setsid()
    if os.fork():  # detach from the lead, which would trust messages from its descendants
        os._exit(0)
    with open(os.devnull) as nothing:
        os.dup2(nothing.fileno(), sys.stdin.fileno())
    os.close(reading)
    _print_to(writing)
    with ExitStack() as stack:
        try:
            os.chdir(records.repository.state)  # the lead's directory may be deleted
            signals = _take_over(records, stack, runtime)
        except (TesseraError, OSError) as error:
            sys.exit(_error_text(error))
        if signals:
            _log_to(records.log)
            _supervise(records, signals, runtime)
    sys.exit()


def _take_over(records: Records, stack: ExitStack, runtime: Runtime) -> processes.Signals | None:
    """Become the supervisor for as long as `stack` is open. Return None if another process has."""
    signals = stack.enter_context(processes.Signals())
    until_us = runtime.elapsed_us() + LOCK_SECONDS_MAX * SECOND_US
    while not records.running():
        try:
            stack.enter_context(locks.only_one(records.lock))
        except InvalidRequest:  # its holder is starting, or exiting
            if runtime.elapsed_us() >= until_us:
                raise
            runtime.sleep(LOCK_POLL_SECONDS)
        else:
            records.save(SupervisorReport(this_process(), is_on_demand=True))
            return signals
    return None


def _log_to(log: Path) -> None:
    try:
        truncate = os.O_TRUNC if log.exists() and log.stat().st_size > LOG_BYTES_MAX else 0
        descriptor = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND | truncate, 0o600)
    except OSError:
        descriptor = os.open(os.devnull, os.O_WRONLY)
    _print_to(descriptor)


def _print_to(descriptor: int) -> None:
    os.dup2(descriptor, sys.stdout.fileno())
    os.dup2(descriptor, sys.stderr.fileno())
    os.close(descriptor)


def _supervise(records: Records, signals: processes.Signals, runtime: Runtime) -> None:
    """Run the agents until all tasks are finished. A failure stays in the report."""

    def say(text: str) -> None:
        progress.say(f"{rfc3339(runtime.now_us())[:19]}Z {redaction.redact(text)}")

    try:
        while _run(records, signals, say, runtime):
            records.save(SupervisorReport(this_process(), is_on_demand=True))
    except Exception as error:
        if refusal := records.refusal():  # a reason that ends with its cause needs no report
            say(refusal)
            return
        say(_error_text(error) if isinstance(error, TesseraError) else traceback.format_exc())
        problem = f"The supervisor has stopped: {_error_text(error).rstrip('.')}. Its log is {records.log}"
        with suppress(OSError):
            records.save(SupervisorReport(this_process(), is_on_demand=True, problem=problem))


def _run(
    records: Records, signals: processes.Signals, say: Callable[[str], object], runtime: Runtime
) -> bool:
    """Open the store, and run a supervisor with the current settings. Return True if another is needed."""
    from tessera.team.supervisor.background import BackgroundSupervisor
    from tessera.worker.command_handler import store_environment

    consent = agreed_settings.approved(records).consent
    _require_permission(records, Path(consent.root))
    url = repository_store.default_location(records.repository)
    key = key_files.read(consent.key_file) if consent.key_file and store_urls.is_service(url) else None
    env = {**os.environ, **store_environment(url, consent.key_file)}
    with opening.open(url, key=key, runtime=runtime) as store:
        return BackgroundSupervisor(records, store, env, say, runtime).run(signals)


def _error_text(error: Exception) -> str:
    return redaction.redact(error.detail if isinstance(error, TesseraError) else str(error) or repr(error))


# Preparing a change that a lead delegates


def describe_change(
    checkout: Checkout,
    directory: Path,
    landing: Landing,
    text: str,
    place: Place,
    ignored: Sequence[str],
    attached: Sequence[str] = (),
) -> Merge:
    """Return the options of the change `text` for a lead in `directory` of `checkout`.

    Create its branch, if it needs one. Raise `InvalidRequest` if it cannot land in `place`, or would lack
    edits that it names. `ignored` are the paths in `text` that git ignores, and `attached` those of the files
    that come with it.
    """
    current = checkout.branch_or_none() or ""
    if place.branch and not place.is_follow_up:
        _require_valid_branch(checkout, place.branch)
    edited = [] if place.uncommitted else _edited(checkout, "normal", attached)
    if place.uncommitted is None:
        has_directory = any(name.endswith("/") for name in edited)
        files = _edited(checkout, "all", attached) if has_directory else edited
        _require_named_edits(files, checkout, directory, text)
    target, base = _target_branch(checkout, current, landing, text, place)
    lacks_edits = not place.uncommitted and (base or target == current)
    return Merge(
        target,
        subdirectory=uncommitted.printable(os.path.relpath(directory, checkout.root)),
        missing=uncommitted.abridged(edited) if lacks_edits else (),
        last_rename=reflog.last_rename_time(Reader(checkout.git_dir), target),
        ignored=uncommitted.abridged(list(ignored)),
        base=base,
        is_uncommitted=bool(place.uncommitted),
    )


def _target_branch(
    checkout: Checkout, current: str, landing: Landing, text: str, place: Place
) -> tuple[str, str]:
    """Return the branch of a change, and also its base if Tessera has created it."""
    origin = reflog.origin_of(Reader(checkout.git_dir), place.branch or current or "HEAD")
    if origin and not place.uncommitted:
        return place.branch or current, origin.base
    if place.branch and place.is_follow_up:
        return place.branch, ""
    wants_own_branch = (
        place.branch != current if place.branch else place.needs_branch or landing.branch_per_change
    )
    if wants_own_branch and not place.uncommitted:
        head = checkout.commit_of("HEAD")
        name = place.branch or _branch_name_for(text, head, place.request)
        return name, _ensure_branch(checkout, name, place.base or current or head)
    if place.uncommitted and not current:
        raise InvalidRequest(
            "no branch is checked out, as during a rebase, so no change can be applied to the files. The user"
            " must finish or abort that, or switch to a branch"
        )
    target = checkout.current_branch()
    if landing.into not in (None, target):
        raise InvalidRequest(
            f"{target} is checked out, but {FILE} lets changes land only in {landing.into}. The user can"
            " switch to that branch, or remove `into` and run `tessera team`"
        )
    if _is_reserved_branch(target.rpartition("/")[0]):
        raise InvalidRequest(f"{target} is an agent's branch. The user must switch to one of their own")
    return target, ""


def _edited(checkout: Checkout, untracked: str, attached: Sequence[str]) -> list[str]:
    entries = uncommitted.changed_files(checkout, untracked)
    names = (uncommitted.printable(entry[1]) for entry in entries if entry != ("??", FILE))
    return [name for name in dict.fromkeys(names) if name not in attached]


def _require_named_edits(edited: list[str], checkout: Checkout, directory: Path, text: str) -> None:
    if named := _named_among(edited, text, directory, checkout.root):
        names = quote("\n".join(uncommitted.abridged(named)))
        raise InvalidRequest(
            f"the text names files with uncommitted changes, which the agent would lack:\n{names}",
            next="Call again with uncommitted true to continue them, or false to start from the last commit."
            " If the agent only needs to read them, attach them with files instead.",
        )


def _branch_name_for(text: str, *others: str) -> str:
    """Return a name such as `add-csv-export-3f2a91`, which is the same only for the same request."""
    title = (
        unicodedata.normalize("NFKD", text.strip().partition("\n")[0])
        .encode("ascii", "ignore")
        .decode()
        .lower()
    )
    words = "-".join(re.findall(r"[a-z0-9]+", title)[:BRANCH_WORDS_MAX])[:BRANCH_CHARS_MAX].rstrip("-")
    return f"{words or 'change'}-{hashlib.sha256(ascii((text, others)).encode()).hexdigest()[:6]}"


def _is_reserved_branch(name: str) -> bool:
    """Return True if Tessera uses a branch's name for agents' attempts, which it deletes."""
    return f"{name}/".startswith((*BRANCH_PREFIXES, TAKE_OVER_PREFIX))


def _require_valid_branch(checkout: Checkout, name: str) -> None:
    """Raise `InvalidRequest` unless a change's branch may be called `name`."""
    is_special = name in ("HEAD", "@") or name.startswith(("-", "refs/")) or not name.isprintable()
    if is_special or _is_reserved_branch(name) or not checkout.git.succeeds("check-ref-format", HEADS + name):
        raise InvalidRequest(f"branch: {name!r} cannot be the name of a branch", next=_ANOTHER)


def _ensure_branch(checkout: Checkout, name: str, base: str) -> str:
    """Create the branch `name` from `base`, unless Tessera has created it before. Return its own base.

    Raise `InvalidRequest` if another branch has that name.
    """
    git = checkout.git
    ref = HEADS + name
    if origin := reflog.origin_of(Reader(checkout.git_dir), name):
        return origin.base
    if taken := [
        existing for existing in git.refs(ref, f"refs/remotes/*/{name}") if existing.endswith(f"/{name}")
    ]:
        raise InvalidRequest(
            f"branch: {taken[0].split('/', 2)[2]} exists, and Tessera has not created it",
            next=f"{_ANOTHER} To commit to that branch, the user must check it out.",
        )
    try:
        reason = reflog.CREATED_FROM + base
        git.run("update-ref", "--create-reflog", "-m", reason, ref, checkout.commit_of(base), "")
    except GitError as error:
        raise InvalidRequest(f"branch: git cannot create {name}: {error}", next=_ANOTHER) from None
    files = [checkout.common_dir / directory / ref for directory in ("", "logs")]
    flush([*files, *(file.parent for file in files)])
    return base


def _ignored_files_in(checkout: Checkout, directory: Path, text: str, settings: Workspace) -> list[str]:
    """Return the paths in `text` that git ignores, except those that `settings` copy or install.

    A path may be relative to the lead's `directory` or to its checkout.
    """
    paths = _paths_in(text, directory, checkout.root)
    existing = sorted(
        str(path.relative_to(checkout.root))
        for path in paths
        if checkout.root in path.parents and os.path.lexists(path) and path.parent.resolve() == path.parent
    )
    # One at a time, because git refuses a list that has a path inside a submodule.
    ignored = [name for name in existing if checkout.git.succeeds("check-ignore", "--quiet", f"./{name}")]
    copied = included_files.select(checkout, settings) if ignored else {}
    return [
        printable(name)
        for name in ignored
        if not included_files.is_installed(name, settings)
        and not any(f"{copy}/".startswith(f"{name}/") for copy in copied)
    ]


def _named_among(files: Iterable[str], text: str, directory: Path, root: Path) -> list[str]:
    """Return the `files` of the checkout `root` that `text` names, by their paths or by the ends of those."""
    paths = _paths_in(text, directory, root)
    endings = tuple(f"/{name}" for name in _names_in(text))
    return [name for name in files if root / name in paths or f"/{name}".endswith(endings)]


def _names_in(text: str) -> set[str]:
    words = (word.rstrip(".!?*").lstrip("*") for word in _WORD.findall(text))
    return {*_QUOTED.findall(text), *(word for word in words if "/" in word or "." in word)}


def _paths_in(text: str, *starts: Path) -> set[Path]:
    return {Path(os.path.normpath(start / name)) for name in _names_in(text) for start in starts}


if __name__ == "__main__":
    main()
