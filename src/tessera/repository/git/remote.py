"""Fetch from and push to the git remote that a team uses.

Fetches and pushes run in the user's repository, so credentials, URL rewrites and Git LFS work as they do for
the user. Without credentials, they use the forge's token. If a team runs on several machines, they share
agents' commits by pushing them to `refs/tessera/finished/COMMIT`. These refs are not branches, so they start
no CI run and appear in no branch list.
"""

from __future__ import annotations

import os
import re
import shlex
import threading
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from tessera.changes.git_history.landed import FETCHED_REFS, fetched_ref
from tessera.changes.problems import Kind
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.core.system.file_lock import locked
from tessera.repository.blockers import Blocked
from tessera.repository.config import FILE, Forge
from tessera.repository.forges import tokens
from tessera.repository.forges.model import ForgeUnavailable
from tessera.repository.git.checkout import BRANCH_PREFIXES, HEADS, TAKE_OVER_PREFIX, Checkout
from tessera.repository.git.clone import Clone, content_of
from tessera.repository.git.command import NETWORK_SECONDS, Git, GitError
from tessera.repository.git.settings import URL_SECRETS, words_of

WORK_REFS: Final = "refs/tessera/finished/"
WORK_FETCHES_MAX: Final = 4  # concurrent connections; an SSH server drops those beyond its limit
_PUSH: Final = ("push", "--quiet", "--no-follow-tags", "--recurse-submodules=no")
_NOT_USERS: Final = tuple(f"--exclude={prefix}*" for prefix in (*BRANCH_PREFIXES, TAKE_OVER_PREFIX))
_LFS_HOOK: Final = re.compile(rb'#!/bin/sh\n(command -v git-lfs .*\n)?git lfs pre-push "\$@"\s*')
_CANNOT_CONNECT: Final = re.compile(r"^(fatal: |git \S+ did not finish)", re.MULTILINE)
_WORKFLOW_ADVICE: Final = (
    "To push changes to .github/workflows, a classic token needs the scope `workflow` (for gh's login, run"
    " `gh auth refresh --scopes workflow`). A fine-grained token or an App needs the permission"
    ' "Workflows: Read and write". The token of GitHub Actions cannot push them'
)
NO_LOGIN: Final = re.compile(
    r"(could not read (Username|Password)|Authentication failed|Git credentials) for"
)
_HELPER_VARIABLE: Final = "TESSERA_GIT_TOKEN"
_CREDENTIAL_HELPER: Final = (
    f"""!f() {{ printf 'username=x-access-token\\npassword=%s\\n' "${_HELPER_VARIABLE}"; }}; f"""
)


class PushRejected(GitError):
    """The remote or the user's `pre-push` hook has rejected a push."""


def is_configured(checkout: Checkout, name: str) -> bool:
    """Return True if `name` is a configured git remote, and False if it is a URL or path.

    Raise `InvalidRequest` if it looks like a remote's name but no such remote exists.
    """
    if name in checkout.git.text("remote").split():
        return True
    if not {":", "/"} & set(name):
        raise InvalidRequest(f"push: this repository has no remote {name!r}: see `git remote --verbose`")
    return False


def try_push(checkout: Checkout, name: str, branch: str, forge: Forge, runtime: Runtime) -> bool:
    """Ask the remote `name` to accept a new branch, without creating it. Return True if the token was used.

    Raise `GitError` if the remote is unreachable or denies write access. It does not apply its branch rules.
    """
    arguments = (*_PUSH, "--dry-run", "--force", "--", name, f"HEAD:{HEADS}{branch}")
    with _hiding_credentials():
        return Credentials(checkout.git, forge, runtime).run(
            lambda git: git.run(*arguments, timeout=NETWORK_SECONDS)
        )


class Remote:
    """A remote of the user's repository, given by name or by URL."""

    def __init__(self, checkout: Checkout, clone: Clone, name: str, forge: Forge | None = None) -> None:
        """Use the remote `name`. Raise `InvalidRequest` unless it is a git remote, a URL or a path."""
        self.name = name
        self._checkout = checkout
        self._clone = clone
        self._git = checkout.git
        self._credentials = Credentials(checkout.git, forge, clone.runtime)
        keys = {key for *_, (key, _) in checkout.initial_config}
        self._is_configured = f"remote.{name}.url" in keys or is_configured(checkout, name)
        # A URL can contain a token, which must not appear in messages.
        self.label = name if self._is_configured else "the remote"
        self.argument = URL_SECRETS.sub("", name)  # for commands that the user should run
        self._work_fetches = threading.Semaphore(WORK_FETCHES_MAX)

    def fetch(self, branch: str) -> str | None:
        """Fetch a branch and return its commit, or None if the remote does not have the branch.

        The user's remote-tracking branch is not updated. Raise `GitError` if the remote is unreachable.
        """
        ref = fetched_ref(self.name, branch)
        refspec = f"+{HEADS}{branch}:{ref}"
        with locked(self._clone.state / "fetch.lock"):
            try:
                with _hiding_credentials():
                    self._credentials.run(lambda git: git.fetch(self.name, refspec, reflog=True))
            except GitError as error:
                if "couldn't find remote ref" in str(error):
                    return None
                raise
            commit = self._git.resolve(ref)
        assert commit is not None
        self._clone.import_commit(commit)
        return commit

    def push(self, commit: str, branch: str, *, replacing: str | None = None) -> None:
        """Push `commit` from the private clone to `branch` on the remote.

        The push must be a fast-forward, unless `replacing` is given. In that case it is forced, provided that
        the remote branch is still at `replacing`. The `pre-push` hook runs only if the sandbox is off.

        Raise `PushRejected` if the push is rejected, and `GitError` if the remote is unreachable. See
        `require_hook_can_run` for `Blocked`.
        """
        self.require_hook_can_run(commit)
        self._clone.export_commit(commit)
        force = [f"--force-with-lease={HEADS}{branch}:{replacing}"] if replacing else []
        arguments = (*force, "--", self.name, f"{commit}:{HEADS}{branch}")

        def with_separate_hook(git: Git) -> None:
            self._push_lfs_files(commit)
            self._run_hook(commit, branch)
            _push(git, *arguments)

        with _pushing():
            if self._clone.is_sandboxed:  # a hook may run files that agents have landed
                self._push_lfs_files(commit)
                self._push(*arguments)
            else:
                self._credentials.run(lambda git: _push(git, *arguments, hooks=True), with_separate_hook)
        with locked(self._clone.state / "fetch.lock"):
            self._git.succeeds("update-ref", "--create-reflog", fetched_ref(self.name, branch), commit)

    def push_ref(self, ref: str, branch: str) -> None:
        """Fast-forward the remote's branch to a ref of the user's repository, without running hooks.

        Raise `PushRejected` if the push is rejected, and `GitError` if the remote is unreachable.
        """
        with _pushing():
            self._push("--", self.name, f"{ref}:{HEADS}{branch}")

    def skips_hook(self) -> bool:
        """Return True if the user has a `pre-push` hook that is skipped because the sandbox is on.

        The standard Git LFS hook does not count, because Tessera uploads LFS files itself.
        """
        return self._clone.is_sandboxed and self._hook() is not None

    def fate_of_own_commits(self) -> str:
        """Return a clause on what a landing does with the user's unpushed commits."""
        if self.skips_hook():
            return "which you must push before anything lands, so that your pre-push hook checks them"
        return "which the next landing pushes too"

    def require_hook_can_run(self, commit: str) -> None:
        """Raise `Blocked` if pushing `commit` would send the user's own commits past their hook."""
        if self.skips_hook() and (advice := self._advice_on_own_commits(commit)):
            raise Blocked(Kind.CHECKOUT, advice)

    def last_dropped_commit(self, branch: str, local: str, remote: str) -> str | None:
        """Return the newest local commit that was removed from the remote branch, as by a force push.

        Return None if there is no such commit.
        """
        tracking = [f"refs/remotes/{self.name}/{branch}"] if self._is_configured else []
        newest = None
        for ref in filter(self._git.resolve, (*tracking, fetched_ref(self.name, branch))):
            shared = self._git.text("merge-base", "--fork-point", ref, local, exit_codes=(0, 1))
            if shared and not self._git.is_ancestor(shared, newest or remote):
                newest = shared
        return newest

    def explain_dropped_commit(self, branch: str, commit: str) -> str:
        """Return a message that tells the user how to catch up after a force push to the remote.

        The user's local `branch` still has commits that the force push dropped. `commit` is the newest of
        them.
        """
        return (
            f"it has commits that were removed from {branch} on {self.label}. To remove them here too, run:"
            f" git rebase --onto {fetched_ref(self.name, branch)} {commit[:12]} {branch}"
        )

    def track(self, branch: str, commit: str) -> None:
        """Fast-forward the user's remote-tracking branch to `commit`, as `git fetch` would."""
        tracking = f"refs/remotes/{self.name}/{branch}"
        current = self._git.resolve(tracking) if self._is_configured else None
        if current not in (None, commit) and self._git.is_ancestor(current, commit):
            self._git.succeeds("update-ref", tracking, commit, current)

    def push_work(self, commit: str) -> None:
        """Push an agent's commit to `refs/tessera/finished/`, so that other machines can fetch it.

        Raise `GitError` if that fails, or if it would send the user's own commits past their hook.
        """
        if self._hook() and (advice := self._advice_on_own_commits(commit)):
            raise GitError(advice)
        with _hiding_credentials():
            self._push_lfs_files(commit)
            self._push("--", self.name, f"{commit}:{WORK_REFS}{commit}")

    def fetch_work(self, commit: str) -> bool:
        """Fetch a commit that another machine has pushed. Return False if that fails."""
        with self._work_fetches, suppress(GitError):
            self._credentials.run(lambda git: git.fetch(self.name, WORK_REFS + commit))
        return self._clone.import_commit(commit)

    def delete_work(self, commits: Collection[str]) -> bool:
        """Delete the remote refs that shared `commits` with other machines. Return False if that fails."""
        try:
            if commits:
                self._push("--", self.name, *(f":{WORK_REFS}{commit}" for commit in commits))
        except GitError:
            return False
        return True

    def delete_branch(self, branch: str, commit: str) -> None:
        """Delete `branch` on the remote, provided that it still points to `commit`. Ignore failures."""
        lease = f"--force-with-lease={HEADS}{branch}:{commit}"
        with suppress(GitError):
            self._push(lease, "--", self.name, f":{HEADS}{branch}")
        with locked(self._clone.state / "fetch.lock"):
            self._git.succeeds("update-ref", "-d", fetched_ref(self.name, branch))

    def _push(self, *arguments: str) -> None:
        self._credentials.run(lambda git: _push(git, *arguments))

    def _hook(self) -> Path | None:
        """Return the user's `pre-push` hook, unless it is missing or only uploads Git LFS files."""
        hook = self._checkout.hooks_directory() / "pre-push"
        return hook if os.access(hook, os.X_OK) and not _LFS_HOOK.fullmatch(content_of(hook)) else None

    def _advice_on_own_commits(self, commit: str) -> str:
        """Return what the user must do if `commit` contains unpushed commits of their branches, or ""."""
        remote_options = (f"--remotes={self.name}",) if self._is_configured else ()
        pushed = self._git.text("rev-parse", *remote_options, f"--glob={FETCHED_REFS}*").split()
        users_unpushed = set(_unpushed(self._git, [*_NOT_USERS, "--branches"], pushed))
        sent = (
            [each for each in _unpushed(self._clone.git, [commit], pushed) if each in users_unpushed]
            if users_unpushed
            else []
        )
        if not sent:
            return ""
        name = self._git.text("name-rev", "--name-only", f"--refs={HEADS}*", *_NOT_USERS, sent[0])
        branch = re.split("[~^]", name)[0]
        return (
            f"your unpushed commits ({len(sent)}) would reach {self.label} past your pre-push hook."
            f" Push them first: git push {self.argument} {shlex.quote(branch)}"
        )

    def _run_hook(self, commit: str, branch: str) -> None:
        """Run the user's `pre-push` hook as `git push` would, but without the forge's token."""
        if hook := self._hook():
            url = self._git.text("ls-remote", "--get-url", "--", self.name)
            before = self._git.resolve(fetched_ref(self.name, branch)) or "0" * len(commit)
            self._credentials.without_tokens().run(
                *("-c", f"alias.pre-push=!{shlex.quote(str(hook))}", "pre-push", self.name, url),
                stdin=f"{commit} {commit} {HEADS}{branch} {before}\n".encode(),
                hooks=True,
                timeout=NETWORK_SECONDS,
            )

    def _push_lfs_files(self, commit: str) -> None:
        """Upload a commit's Git LFS files, as the `pre-push` hook would."""
        if any((self._clone.lfs_store / "objects").glob("*")):
            self._credentials.run(
                lambda git: git.run("lfs", "push", self.name, commit, timeout=NETWORK_SECONDS)
            )


def _unpushed(git: Git, tips: Sequence[str], pushed: Sequence[str]) -> list[str]:
    """Return the commits that `tips` contain and `pushed` do not, newest first."""
    excluded = "".join(f"^{commit}\n" for commit in pushed).encode()
    return git.run("rev-list", "--ignore-missing", *tips, "--stdin", stdin=excluded).decode().split()


def _push(git: Git, *arguments: str, hooks: bool = False) -> None:
    """Run `git push`, and retry once if it fails with "cannot lock ref".

    Over HTTP, git resends a request whose response was lost. The remote rejects the duplicate with that
    error, even though the first request succeeded.
    """
    try:
        git.run(*_PUSH, *arguments, hooks=hooks, timeout=NETWORK_SECONDS)
    except GitError as error:
        if "cannot lock ref" not in str(error):
            raise
        git.run(*_PUSH, *arguments, hooks=hooks, timeout=NETWORK_SECONDS)


@contextmanager
def _pushing() -> Iterator[None]:
    """Context manager that turns a `GitError` into `PushRejected`, except for connection failures."""
    try:
        with _hiding_credentials():
            yield
    except GitError as error:
        if _CANNOT_CONNECT.search(str(error)):
            raise
        if "to create or update workflow" in str(error):
            raise PushRejected(f"{error}\n{_WORKFLOW_ADVICE}") from None
        raise PushRejected(error) from None


@contextmanager
def _hiding_credentials() -> Iterator[None]:
    """Remove credentials from the URLs in git's errors, which end up in logs and questions."""
    try:
        yield
    except GitError as error:
        raise GitError(URL_SECRETS.sub("", str(error))) from None


class Credentials:
    """Runs git commands that connect to a remote, with the forge's token if git has no login of its own.

    A credential helper for the forge's origin reads the token from the environment of that one command. The
    user's helpers are turned off for the command, because git would ask them to store the token.
    """

    def __init__(self, git: Git, forge: Forge | None, runtime: Runtime) -> None:
        self._git = git
        self._forge = forge
        self._runtime = runtime
        self._token: tokens.Token | None = None

    def run(
        self, command: Callable[[Git], object], with_token: Callable[[Git], object] | None = None
    ) -> bool:
        """Call `command`, and again with the token if the forge asks for a login. Return True in that case.

        If `command` runs hooks, which would inherit the token, pass a replacement for it as `with_token`.
        """
        try:
            command(self._git)
        except GitError as error:
            forge = self._forge
            if forge is None or not NO_LOGIN.search(str(error)) or forge.address.host not in str(error):
                raise
            try:
                self._run_with_token(with_token or command, forge)
            except (InvalidRequest, ForgeUnavailable) as cause:
                raise GitError(f"{error}\n{cause}") from None
            return True
        return False

    def without_tokens(self) -> Git:
        """Return a git runner whose environment has none of the forge's tokens."""
        return replace(self._git, env=tokens.removed(self._forge, self._git.env, os.environ))

    def _run_with_token(self, command: Callable[[Git], object], forge: Forge) -> None:
        token = self._token = self._token or tokens.find(forge, os.environ, self._runtime)
        address = forge.address
        value = token.value
        origin = f"{'https' if address.is_github_cloud else address.scheme}://{address.host}"
        git = replace(
            self._git, settings=("credential.helper=", f"credential.{origin}.helper={_CREDENTIAL_HELPER}")
        )
        try:
            command(replace(git, env={**git.env, _HELPER_VARIABLE: value}))
        except GitError as error:
            if not (NO_LOGIN.search(str(error)) and token.renew(value)):
                raise GitError(token.redact(str(error))) from None
            command(replace(git, env={**git.env, _HELPER_VARIABLE: token.value}))


def require_token_command_outside(forge: Forge, root: Path) -> None:
    """Raise `InvalidRequest` if `token_command` names a path in the checkout, where agents' work lands."""
    for word in words_of(forge.token_command or "")[1:]:
        path = Path("/", os.path.expanduser(os.path.expandvars(word)))
        if any(Path(os.path.realpath(step)).is_relative_to(root) for step in (path, *path.parents)):
            raise InvalidRequest(
                f"{FILE}: `token_command` uses {path}. Agents can change the repository's files, and the"
                f" command runs outside the sandbox: move the file out of {root}"
            )
