"""Find out who may push to a Gitea repository.

Gitea shows another account's permissions only to administrators. Without admin rights, this module takes two
steps. It first lists the accounts to which issues can be assigned. That list includes read-only team members,
so it then confirms write access from team or ownership data.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import quote

from msgspec import Struct

from tessera.repository.forges.client import Client, Missing, Rejected
from tessera.repository.forges.documents import Item, Permission, User


class _Repository(Struct):
    owner: User


class _Team(Item, kw_only=True):
    permission: str = ""
    units_map: dict[str, str] | None = None

    @property
    def may_push(self) -> bool:
        is_admin = self.permission in ("admin", "owner")
        return is_admin or Permission((self.units_map or {}).get("repo.code", "")).may_push


class _Membership(Struct):
    is_owner: bool = False


class PushAccess:
    """Checks which accounts have write access to a Gitea repository."""

    def __init__(self, client: Client, path: str) -> None:
        self._client = client
        self._path = path

    def may_push(self, login: str) -> bool:
        """Return True if an account certainly has write access."""
        name = quote(login, safe="")
        with _unless_hidden():  # this reports only `read` for a team that has permissions per section
            if self._client.get(f"{self._path}/collaborators/{name}/permission", Permission).may_push:
                return True
        assignees = self._client.get(f"{self._path}/assignees", list[User])
        if login.lower() not in (user.login.lower() for user in assignees):
            return False
        teams = self._teams()
        if teams is not None and all(team.may_push for team in teams):
            return True
        with _unless_hidden():
            owner = self._client.get(self._path, _Repository).owner.login
            if self._client.get(f"/users/{name}/orgs/{owner}/permissions", _Membership).is_owner:
                return True
        for team in teams or ():
            with _unless_hidden():  # only a team's members and the organization's owners may ask
                if team.may_push and self._client.get(f"/teams/{team.id}/members/{name}", User):
                    return True
        return False

    def is_complete(self) -> bool:
        """Return True if the token can see enough to identify every account with write access."""
        teams = self._teams()
        return teams is not None and all(team.may_push for team in teams)

    def _teams(self) -> list[_Team] | None:
        """Return the teams with access to the repository, or None if the token cannot list them."""
        with _unless_hidden():
            try:
                return self._client.get(f"{self._path}/teams", list[_Team])
            except Rejected as error:
                if error.status != 405:
                    raise
                return []  # the owner is a person
        return None


@contextmanager
def _unless_hidden() -> Iterator[None]:
    """Context manager that suppresses the API's "forbidden" and "not found" errors."""
    try:
        yield
    except Missing:
        pass
    except Rejected as error:
        if error.status != 403:
            raise
