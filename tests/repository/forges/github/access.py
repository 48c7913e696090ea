"""The parts of the fake's repository that depend on the type of token, or that only access checks use."""

from __future__ import annotations

from typing import Any

import httpx

from tests.repository.forges.github.repository import Repository
from tests.repository.forges.github.state import Refusal
from tests.repository.forges.github.tokens import ACTIONS_LOGIN, APP_LOGIN, Token
from tests.repository.forges.team import Json

_BOTS = (APP_LOGIN, ACTIONS_LOGIN)
_CREATION_RULESET = 100
_WORKFLOW_HOOK = """\
#!/bin/sh
while read -r _ new _; do
    git log --format=%H "$new" --not --all -- .github/workflows 2>/dev/null | grep -q . || continue
    echo '{}' >&2
    exit 1
done
"""


class GuardedRepository(Repository):
    """A repository in which Apps can be installed."""

    lets_actions_open_pulls = True  # a setting, which is off in new repositories
    other_branches_rule: Json | None = None  # listed for every branch except main, but not enforced

    def serve_git_with(self, request: httpx.Request, token: Token) -> httpx.Response:
        """Respond to a request of git's HTTP protocol, as far as the token allows it."""
        is_push = "git-receive-pack" in str(request.url)
        if is_push and not token.has("contents", "write"):
            return httpx.Response(403, text=f"Permission to {self.full_name}.git denied to {token.login}.")
        hook = self.storage.path / "hooks/pre-receive"
        if is_push and token.workflow_denial:
            hook.write_text(_WORKFLOW_HOOK.format(token.workflow_denial))
            hook.chmod(0o755)
        try:
            return self.serve_git(request, token.login)
        finally:
            hook.unlink(missing_ok=True)

    def _synchronize(self) -> None:
        """React to the branches that have moved. A push by GitHub Actions starts no workflow."""
        runs = len(self.workflow_runs)
        jobs = len(self.check_runs)
        super()._synchronize()
        if self._user == ACTIONS_LOGIN:
            del self.workflow_runs[runs:], self.check_runs[jobs:]

    def repos_get_branch_rules(self, branch: str) -> list[Json]:
        is_restricted = self.other_branches_rule and branch != "main"
        creation = [{**self.other_branches_rule, "ruleset_id": _CREATION_RULESET}] if is_restricted else []
        return super().repos_get_branch_rules(branch) + creation

    def repos_get_repo_ruleset(self, ruleset_id: int) -> Json:
        bypass = "always" if self.permissions.get(self._user) == "admin" else "never"
        name = "Branches" if ruleset_id == _CREATION_RULESET else "Main"
        return dict(id=ruleset_id, name=name, enforcement="active", current_user_can_bypass=bypass)

    def repos_get(self) -> Json:
        no_role = {"permissions": dict.fromkeys(["admin", "push", "pull"], False)}
        return super().repos_get() | (no_role if self._user in _BOTS else {})

    def issues_list_assignees(self) -> list[Json]:
        return [self._account(login) for login in self.permissions if login not in _BOTS]

    def issues_create(self, title: str, *arguments: Any, **fields: Any) -> tuple[int, Json]:
        if not title:
            raise Refusal(422, "Validation Failed", "title can't be blank")
        return super().issues_create(title, *arguments, **fields)

    def pulls_create(self, *arguments: Any, **fields: Any) -> tuple[int, Json]:
        if self._user == ACTIONS_LOGIN and not self.lets_actions_open_pulls:
            raise Refusal(403, "GitHub Actions is not permitted to create or approve pull requests.")
        return super().pulls_create(*arguments, **fields)

    def git_create_ref(self, ref: str, sha: str) -> None:
        assert not self.storage.attempt("cat-file", "-t", sha), "only the refusal is modelled"
        raise Refusal(422, "Object does not exist")
