"""Merge pull requests on GitHub without bypassing a rule.

The synchronous endpoint silently skips every rule that the token may bypass. The asynchronous one promises to
respect rulesets, but not classic branch protection. In both cases, the pull request's merge state decides.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

import msgspec

from tessera.core.runtime import Runtime
from tessera.repository.forges import github_rules
from tessera.repository.forges.client import Client, Rejected
from tessera.repository.forges.model import MergeRefused, PullRequest
from tessera.repository.forges.rest import MERGE_WAITS_SECONDS

# If a branch must be up to date and is not, GitHub reports its required checks as missing.
_BEHIND: Final = re.compile(r"required status check.* expected|out of date|not up to date", re.IGNORECASE)
_MERGEABLE: Final = ("clean", "has_hooks", "unstable")
_OBSTACLES: Final = {
    "blocked": "the branch's rules are not met: look for missing approvals (including those of code owners),"
    " unresolved review threads and required checks",
    "behind": "the branch must be up to date with its base",
    "dirty": "the pull request has conflicts",
    "draft": "the pull request is a draft: mark it as ready for review",
    "unknown": "GitHub is still checking whether the pull request can be merged",
}


class _Mergeability(msgspec.Struct):
    state: str
    mergeable_state: str


class _Details(msgspec.Struct):
    message: str = ""
    uuid: str = ""


class _Result(msgspec.Struct):
    status: str
    details: _Details


class Merges:
    """Sends merge requests. A method returns True if the pull request is merged, or raises `MergeRefused`."""

    def __init__(self, client: Client, path: str, runtime: Runtime) -> None:
        self._client = client
        self._path = path
        self._runtime = runtime

    def enqueue(self, pull: PullRequest, head: str) -> bool:
        """Add a pull request to the merge queue. Raise `Missing` on a server that cannot do this."""
        return self._request(pull, {"sha": head, "merge_action": "merge_queue"})

    def merge(self, pull: PullRequest, options: Mapping[str, str]) -> bool:
        """Merge a pull request asynchronously. Raise `Missing` on a server that cannot do this."""
        state = self._merge_state(pull)
        # If only rulesets can be in the way, it is safe to ask, and GitHub's refusal names the rule.
        if (
            state != "blocked"
            or github_rules._classic_protection(self._client, self._path, pull.into).enabled
        ):
            _require_mergeable(state)
        return self._request(pull, options)

    def merge_synchronously(self, pull: PullRequest, options: Mapping[str, str]) -> bool:
        """Merge a pull request on an older server. Its base branch must have no merge queue."""
        _require_mergeable(self._merge_state(pull))
        try:
            self._client.write("PUT", f"{self._path}/pulls/{pull.number}/merge", options)
        except Rejected as error:
            if error.status in (405, 409, 422):
                raise _refusal(error.reason or str(error)) from None
            raise
        return True

    def _request(self, pull: PullRequest, options: Mapping[str, str]) -> bool:
        path = f"{self._path}/pulls/{pull.number}/merge-async"
        try:
            response = self._client.write("PUT", path, {**options, "bypass_rules": False})
        except Rejected as error:
            if error.status == 409:  # an earlier request is still running
                return False
            if error.status in (400, 405, 422):
                raise _refusal(error.reason or str(error)) from None
            raise
        result = msgspec.json.decode(response, type=_Result)
        path += f"/{result.details.uuid}"
        for seconds in (0, *MERGE_WAITS_SECONDS):
            if result.status == "pending":
                self._runtime.sleep(seconds)
                result = self._client.get(path, _Result)
        if result.status == "failed":
            raise _refusal(" ".join(result.details.message.split()))
        return result.status == "merged"

    def _merge_state(self, pull: PullRequest) -> str:
        """Return a pull request's merge state, after waiting briefly for GitHub to compute it."""
        for seconds in (0, *MERGE_WAITS_SECONDS):
            self._runtime.sleep(seconds)
            found = self._client.get(f"{self._path}/pulls/{pull.number}", _Mergeability)
            if found.state != "open":
                return found.state
            if found.mergeable_state != "unknown":
                break
        return "draft" if pull.is_draft else found.mergeable_state


def _require_mergeable(state: str) -> None:
    if state not in _MERGEABLE:
        raise MergeRefused(_OBSTACLES.get(state, f"the pull request is {state}"), is_behind=state == "behind")


def _refusal(reason: str) -> MergeRefused:
    return MergeRefused(reason, is_behind=bool(_BEHIND.search(reason)))
