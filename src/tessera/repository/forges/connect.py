"""Connect to the forge that `swarm.toml` names, and check that the token allows what the settings ask for.

The check runs before any agent is started. No request reveals a token's write permissions, so each is probed
with an invalid write, which changes nothing: the forge refuses it with 403 if the permission is missing, and
with another code otherwise. Only a definite refusal is an error.

A *forge* is the service that hosts the repository: GitHub, Gitea or Forgejo.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from enum import Enum
from typing import Final
from urllib.parse import quote

from msgspec import Struct

from tessera.changes.stored import BRANCH_PREFIX
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.repository import config
from tessera.repository.forges import documents, github, tokens
from tessera.repository.forges.client import GITHUB_VERSION, Client, Missing, Rejected
from tessera.repository.forges.gitea import Gitea, PushAccess
from tessera.repository.forges.github import GitHub
from tessera.repository.forges.model import Forge, ForgeError, ForgeUnavailable
from tessera.repository.forges.tokens import Token
from tessera.repository.message_levels import Detail

PROBE_BRANCH: Final = f"{BRANCH_PREFIX}access-check"  # never created
ACTIONS_HOURLY_REQUESTS: Final = 1_000
_PERMISSION_TITLES: Final = {"statuses": "Commit statuses", "pull-requests": "Pull requests"}


def open_forge(settings: config.Forge, env: Mapping[str, str], runtime: Runtime) -> Forge:
    """Create a forge client without sending a request. Raise `InvalidRequest` if no token is found."""
    return _connect(settings, env, runtime)[0]


def check(
    settings: config.Forge,
    env: Mapping[str, str],
    runtime: Runtime,
    landing: config.Landing | None = None,
    *,
    pushes_with_token: bool = False,
) -> Iterator[str]:
    """Check the token's permissions and the repository's rules, and yield messages for the user.

    Raise `InvalidRequest`, with one line for each problem, if the team could not work.

    An unreachable forge causes only a warning, because the team can start and retry later.
    """
    forge, client = _connect(settings, env, runtime)
    access = AccessCheck(forge, client, settings)
    with closing(forge):
        try:
            access.run(landing or config.Landing(), env, pushes_with_token=pushes_with_token)
            account = forge.login() or "an App"
            yield Detail(f"forge: {settings.url} as {account}, with the token from {client.token.source}")
        except ForgeUnavailable as error:
            access.warnings.append(f"could not check the forge's token: {error}")
        except ForgeError as error:
            access.errors.append(str(error))
    yield from (f"warning: {warning}" for warning in access.warnings)
    if access.errors:
        raise InvalidRequest("\n  ".join([f"cannot use {settings.url}:", *access.errors]))


def _connect(settings: config.Forge, env: Mapping[str, str], runtime: Runtime) -> tuple[Forge, Client]:
    client = Client(settings.address, tokens.find(settings, env, runtime), runtime)
    adapter = GitHub if settings.address.is_github else Gitea
    return adapter(client, settings, runtime), client


class _Branch(Struct):
    protected: bool = False
    user_can_push: bool = False  # Gitea only


class _Ruleset(Struct):
    name: str
    current_user_can_bypass: str = ""


class AccessCheck:
    """Collects all that would stop a team in `errors`, and what may hinder it in `warnings`."""

    def __init__(self, forge: Forge, client: Client, settings: config.Forge) -> None:
        self.errors: list[str] = []
        self.warnings: list[str] = []
        self._forge = forge
        self._client = client
        self._settings = settings
        self._name = forge.repository
        self._path = f"/repos/{forge.repository}"

    def run(self, landing: config.Landing, env: Mapping[str, str], *, pushes_with_token: bool) -> None:
        """Run the checks. Raise `ForgeError` if the token is invalid or cannot read the repository."""
        repository = self._client.get(self._path, documents.Repository)
        target = landing.into or repository.default_branch
        self._check_repository(repository)
        if self._settings.address.is_github:
            self._check_github_token(repository, target, env)
        else:
            self._check_gitea_token(repository)
        with suppress(Missing, Rejected):
            issues = self._settings.issues
            if issues and not self._forge.has_label(issues.label):
                self.warnings.append(
                    f"{self._name} has no label {issues.label!r}, so no issue becomes a task: create it, or"
                    " correct `label` under [forge.issues]"
                )
        with suppress(Missing, Rejected):
            if self._settings.pull_requests:
                self._check_merging(target, landing.strategy if self._settings.pull_requests.merge else None)
            elif landing.push:
                self._check_direct_pushes(target)
        if self._settings.address.is_github and (landing.push or self._settings.pull_requests):
            for branch in (target, PROBE_BRANCH) if self._settings.pull_requests else (target,):
                self._check_rulesets(branch, landing, env, pushes_with_token=pushes_with_token)

    def _check_repository(self, repository: documents.Repository) -> None:
        name = self._name
        login = self._forge.login()
        if repository.archived:
            self.errors.append(f"{name} is archived: unarchive it, or change `url` under [forge]")
        if login and repository.permissions and not repository.permissions.push:  # an App has no role
            self.errors.append(f"the account {login} cannot push to {name}: give it write access")
        if self._settings.issues and not repository.has_issues:
            self.errors.append(f"{name} has issues disabled: enable them in its settings")
        if self._settings.pull_requests and not repository.has_pull_requests:
            self.errors.append(f"{name} has pull requests disabled: enable them in its settings")
        if repository.full_name.lower() != name.lower():
            self.warnings.append(f"{name} has been renamed to {repository.full_name}")

    def _check_gitea_token(self, repository: documents.Repository) -> None:
        pull_requests = self._settings.pull_requests
        for kind in ("issues", "pulls") if pull_requests else ("issues",):
            # Number 0 never exists, but Gitea checks the scope first.
            refusal = self._refusal("PATCH", f"{kind}/0", {})
            if refusal and "scope" in refusal.reason:
                self.errors.append(f"the token lacks a scope for {kind}: {refusal.reason}")
        for kind, is_used in (("issues", self._settings.issues), ("pulls", pull_requests)):
            if is_used and (refusal := self._refusal("GET", kind)) and "scope" not in refusal.reason:
                self.errors.append(str(refusal))
        if not PushAccess(self._client, self._path).is_complete():
            self.warnings.append(
                f"{self._settings.address.host} may not reveal everyone who can push to {self._name}:"
                " if a colleague's issues or comments are ignored, add the account to `trusted` under [forge]"
            )
        if pull_requests and repository.private and repository.has_actions:
            try:
                self._client.headers(f"{self._path}/actions/runs")
            except (Missing, Rejected):
                self.warnings.append(
                    f"{self._forge.login()} may not list the Actions runs of {self._name}, so agents may get"
                    " no logs of failed jobs: use the token of the repository's owner"
                )

    def _check_github_token(
        self, repository: documents.Repository, target: str, env: Mapping[str, str]
    ) -> None:
        headers = self._client.headers(self._path)
        kind = _token_type(self._client.token, headers, env)
        self.warnings += _token_warnings(kind, self._settings)
        if self._client.is_version_rejected:
            self.warnings.append(
                f"{self._settings.address.host} does not support version {GITHUB_VERSION} of the API, so"
                " Tessera uses the server's default: update Tessera, or the server if it is older"
            )
        if kind is not TokenType.CLASSIC:
            self._probe_permissions(kind, target)
        elif (scopes := _classic_scopes(headers)) is not None:
            if "repo" not in scopes and (repository.private or "public_repo" not in scopes):
                self.errors.append(f"the token cannot write to {self._name}: add `repo` {kind.value}")
            if "workflow" not in scopes:
                self.warnings.append(
                    f"the token cannot push changes to .github/workflows: add `workflow` {kind.value}"
                )

    def _probe_permissions(self, kind: TokenType, target: str) -> None:
        issues = self._settings.issues
        pulls = self._settings.pull_requests
        commit = f"commits/{quote(target, safe='')}"
        no_object = "0" * 40
        no_changes = {"head": target, "base": target, "title": "Check access"}
        no_commit = {"ref": f"refs/heads/{PROBE_BRANCH}", "sha": no_object}
        for is_needed, action, permission, path, body in (
            (issues, "comment on issues and close them", "issues", "issues", {"title": ""}),
            (pulls, "open pull requests", "pull-requests", "pulls", no_changes),
            (pulls and pulls.merge, "merge pull requests", "contents", "git/refs", no_commit),
            (pulls, "read workflow runs and their logs", "actions", "actions/runs", None),
            (pulls, "read commit statuses", "statuses", f"{commit}/status", None),
        ):
            if is_needed and (refusal := self._refusal("POST" if body else "GET", path, body)):
                advice = kind.advice(permission, "write" if body else "read")
                if "not permitted to create" in refusal.reason:
                    advice = (
                        "allow GitHub Actions to create them in the repository's Settings > Actions > General"
                    )
                self.errors.append(f"the token cannot {action}: {advice}")
        if pulls and pulls.ci and self._refusal("GET", f"{commit}/check-runs"):
            advice = "use a classic token or an App's if you have other CI"
            self.warnings.append(
                "the token cannot read check runs, so Tessera sees only GitHub Actions and commit statuses:"
                f" {advice if kind is TokenType.FINE_GRAINED else kind.advice('checks', 'read')}"
            )

    def _check_merging(self, target: str, strategy: config.Strategy | None) -> None:
        rules = self._forge.rules(target)
        login = self._forge.login()
        if strategy and strategy not in rules.methods and not rules.has_merge_queue:
            allowed = " or ".join(f'"{method}"' for method in rules.methods)
            self.errors.append(
                f'{self._name} does not allow the strategy "{strategy}" on {target}: allow it there'
                + (f", or set `strategy` under [landing] to {allowed}" if allowed else "")
            )
        if rules.approvals and login:
            accounts = self._client.get(f"{self._path}/assignees", list[documents.User])
            if sum(account.login != login for account in accounts) < rules.approvals:
                self.warnings.append(
                    f"{target} requires approvals ({rules.approvals}), but too few other accounts can give"
                    f" them, and {login} cannot approve its own pull requests: use the token of a separate"
                    " account or App, or change the rule"
                )

    def _check_direct_pushes(self, target: str) -> None:
        branch = self._client.get(f"{self._path}/branches/{quote(target, safe='')}", _Branch)
        if branch.protected and not branch.user_can_push:
            self.warnings.append(
                f"{target} is protected on {self._name}, which may reject every landing: add"
                " [forge.pull_requests], or choose another branch as `into` under [landing]"
            )

    def _check_rulesets(
        self, branch: str, landing: config.Landing, env: Mapping[str, str], *, pushes_with_token: bool
    ) -> None:
        is_pushed = branch == PROBE_BRANCH or not self._settings.pull_requests
        for rule in github.ruleset_rules(self._client, self._path, branch):
            problem, is_certain = _violation(rule, branch, landing, env, is_pushed=is_pushed)
            if not problem:
                continue
            ruleset = _Ruleset(str(rule.ruleset_id))
            with suppress(Missing, Rejected):
                ruleset = self._client.get(f"{self._path}/rulesets/{rule.ruleset_id}", _Ruleset)
            bypass = ruleset.current_user_can_bypass
            if is_pushed:  # git's own credentials may belong to another account, which may bypass the rule
                is_certain &= pushes_with_token and bool(bypass)
            else:  # Tessera's merges never bypass a rule, but a person's can
                is_certain &= bypass in ("never", "")
            if bypass != "exempt" and not (is_pushed and bypass == "always"):
                (self.errors if is_certain else self.warnings).append(
                    f"the ruleset {ruleset.name!r} {problem}"
                )

    def _refusal(self, method: str, path: str, body: object = None) -> Rejected | None:
        """Send a request that changes nothing, and return the error if the forge forbids it."""
        try:
            with suppress(Missing):
                self._client.write(method, f"{self._path}/{path}", body)
        except Rejected as error:
            return error if error.status == 403 else None
        return None


def _violation(
    rule: github.Rule, branch: str, landing: config.Landing, env: Mapping[str, str], *, is_pushed: bool
) -> tuple[str, bool]:
    """Return how the team's commits on `branch` may break a rule, or "", and whether they certainly will."""
    exclude = f"exclude {BRANCH_PREFIX}* from it"
    match rule.type:
        case "creation" | "update" if branch == PROBE_BRANCH:
            return f"forbids creating or updating the branches of pull requests: {exclude}", True
        case "branch_name_pattern" if branch == PROBE_BRANCH and not rule.accepts(branch):
            # Only the prefix is known, because the rest of a name comes from the task.
            parameters = rule.parameters
            is_certain = parameters.operator == "starts_with" and not parameters.pattern.startswith(
                BRANCH_PREFIX
            )
            return f"says that a branch's name {rule.demand}: {exclude}", is_certain
        case "required_signatures" if not landing.sign:
            return "requires signed commits: set user.signingKey, and `sign = true` under [landing]", True
        case "commit_author_email_pattern" | "committer_email_pattern":
            email = env.get("GIT_AUTHOR_EMAIL" if "author" in rule.type else "GIT_COMMITTER_EMAIL", "")
            is_accepted = rule.accepts(email)
            if not is_accepted:
                is_kept = is_pushed or landing.strategy == "merge"  # otherwise GitHub rewrites the commits
                problem = f"says that an address {rule.demand}, but git commits as {email!r}: set user.email"
                return problem, is_kept and is_accepted is not None
        case "commit_message_pattern":
            return f"says that a commit message {rule.demand}: give your tasks titles that comply", False
    return "", False


class TokenType(Enum):
    """A type of GitHub token. The value says where its permissions are changed."""

    CLASSIC = "to the token's scopes"
    FINE_GRAINED = "to the token's repository permissions"
    APP = "to the App's repository permissions, and accept the change in its installation"
    ACTIONS = "under `permissions` in the workflow"

    def advice(self, permission: str, level: str) -> str:
        """Explain how to grant a permission, such as `pull-requests`, in the words of GitHub's settings."""
        if self is TokenType.ACTIONS:
            return f"add `{permission}: {level}` {self.value}"
        title = _PERMISSION_TITLES.get(permission, permission.capitalize())
        return f'add "{title}: {"Read and write" if level == "write" else "Read-only"}" {self.value}'


def _token_type(token: Token, headers: Mapping[str, str], env: Mapping[str, str]) -> TokenType:
    """Return the type of a token, given the headers of a response to it."""
    # An App that acts for a user (`ghu_`) has the same permissions as a fine-grained token.
    if token.value.startswith(("github_pat_", "ghu_")):
        return TokenType.FINE_GRAINED
    if not token.value.startswith("ghs_"):
        return TokenType.CLASSIC
    # The token of Actions is an App's token too. Its rate limit is higher on Enterprise Cloud.
    is_own = "GITHUB_ACTIONS" in env and token.source == "GITHUB_TOKEN"
    has_low_limit = headers.get("x-ratelimit-limit") == str(ACTIONS_HOURLY_REQUESTS)
    return TokenType.ACTIONS if is_own or has_low_limit else TokenType.APP


def _classic_scopes(headers: Mapping[str, str]) -> list[str] | None:
    """Return a classic token's scopes from the headers of a response, or None if they are not listed."""
    return re.findall(r"[\w:]+", headers["x-oauth-scopes"]) if "x-oauth-scopes" in headers else None


def _token_warnings(kind: TokenType, settings: config.Forge) -> Iterator[str]:
    """Yield warnings about what a type of token cannot do, whatever its permissions."""
    if kind is TokenType.APP and not settings.token_command:
        yield "a GitHub App's token expires after an hour: set `token_command` under [forge] to renew it"
    if kind is TokenType.ACTIONS:
        yield (
            "with the token of GitHub Actions, pushes start no workflows, those of pull requests run at most"
            " after a person's approval, workflow files cannot be changed, and the rate limit is usually"
            f" {ACTIONS_HOURLY_REQUESTS:,} requests an hour: use a GitHub App's token to avoid that"
        )
