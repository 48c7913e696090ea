"""The state of the fake's repository, and what its groups of operations share."""

from __future__ import annotations

import zlib
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Any

from tests.repository.forges.github.storage import Storage
from tests.repository.forges.team import Json

_ASSOCIATIONS = {"admin": "OWNER", "write": "COLLABORATOR", "read": "NONE"}


class Refusal(Exception):
    """An error response."""

    def __init__(self, status: int, message: str, detail: str = "") -> None:
        self.status = status
        self.fields: Json = {"message": message, "documentation_url": "https://example.org/rest"}
        if detail:
            self.fields["errors"] = [{"code": "custom", "message": detail}]


@dataclass(eq=False)
class Item:
    """An issue, or a pull request if it has a `branch`."""

    fields: Json  # those that both kinds have
    blocked_by: list[Item] = field(default_factory=list)
    removals: list[Json] = field(default_factory=list)  # from the merge queue, as GraphQL reports them
    events: list[Json] = field(default_factory=list)
    branch: str = ""
    base: str = ""
    head: str = ""
    draft: bool = False
    merge: Json = field(default_factory=dict)
    test_merges: dict[tuple[str, str], str | None] = field(default_factory=dict)  # by base and head
    reviews: list[Json] = field(default_factory=list)
    line_comments: list[Json] = field(default_factory=list)
    requested_reviewers: list[str] = field(default_factory=list)
    has_open_threads: bool = False

    @property
    def is_open(self) -> bool:
        return self.fields["state"] == "open"


class State:
    """The data of the repository `maintainer/NAME`, which is public."""

    def __init__(self, directory: Path, origin: str, name: str, clock: Callable[[], float]) -> None:
        self.storage = Storage(directory)
        self.origin = origin
        self.full_name = f"maintainer/{name}"
        self.permissions = {"maintainer": "admin"}
        self.options: Json = dict.fromkeys(["has_issues", "allow_squash_merge", "allow_merge_commit"], True)
        self.options |= dict(allow_rebase_merge=True, delete_branch_on_merge=False, archived=False)
        self.protection: Json = {}  # of `main`
        self.rulesets: list[list[Json]] = []  # the rules of each; they apply to `main`
        self.queue: list[Item] = []
        self.merge_results: dict[str, Json] = {}  # of asynchronous merges, by UUID
        self.merging: dict[int, Callable[[], None]] = {}  # finishes the merge of a pull request, by number
        self.merges_slowly = False  # an asynchronous merge waits for `finish_merges`
        self.reports_merge_commits = True  # API version 2026-03-10 does not
        self.unavailable: dict[str, int] = {}  # the status with which an operation fails, by `operationId`
        self.labels: dict[str, Json] = {}  # by name in lower case; issues refer to the same objects
        self.branches: dict[str, str] = {}
        self.items: dict[int, Item] = {}
        self.comments: dict[int, tuple[Item, Json]] = {}
        self.statuses: dict[str, dict[str, Json]] = {}  # by commit and name
        self.check_runs: list[Json] = []
        self.workflow_runs: list[Json] = []
        self.unstarted: set[int] = set()  # the jobs that hit the spending limit
        self.logs: dict[int, str] = {}
        self._clock = clock
        self._ids = count(5_000_000_000)
        self._user = ""
        self._pushed_at = self._now()

    def _now(self) -> str:
        return datetime.fromtimestamp(self._clock(), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    def _account(self, login: str) -> Json:
        is_app = login.endswith("[bot]") or login == "Copilot"
        return {"login": login, "id": zlib.crc32(login.encode()), "type": "Bot" if is_app else "User"}

    def _authored(self, body: str | None, **fields: Any) -> Json:
        association = _ASSOCIATIONS[self.permissions.get(self._user, "read")]
        author = dict(user=self._account(self._user), author_association=association)
        return dict(id=next(self._ids), body=body, **author, **fields)

    def _times(self) -> Json:
        return dict(created_at=self._now(), updated_at=self._now())

    def _change(self, item: Item, **fields: Any) -> None:
        if fields.get("state", item.fields["state"]) != item.fields["state"]:
            fields["closed_at"] = self._now() if fields["state"] == "closed" else None
            self._dequeue(item)
            self._record(item, "closed" if fields["closed_at"] else "reopened")
        item.fields |= {**fields, "updated_at": self._now()}

    def _record(self, item: Item, event: str, **fields: Any) -> None:
        item.events.append(dict(id=next(self._ids), event=event, created_at=self._now(), **fields))
        item.fields["updated_at"] = self._now()

    def _dequeue(self, item: Item, reason: str = "manual", group: str | None = None) -> None:
        if item in self.queue:
            self.queue.remove(item)
            item.removals.append({"reason": reason, "beforeCommit": {"oid": group} if group else None})
            self._record(item, "removed_from_merge_queue")

    def _needs_write(self, unless_author_of: Json | None = None) -> None:
        author = unless_author_of and unless_author_of["user"]["login"]
        if self._user not in self.permissions and self._user != author:
            raise Refusal(403, "Must have push access to repository")

    def _needs_admin(self) -> None:
        if self.permissions.get(self._user) != "admin":
            raise Refusal(404, "Not Found")
