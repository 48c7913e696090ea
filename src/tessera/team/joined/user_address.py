"""The user's mailbox, which is created when it is first needed."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.core.errors import InvalidRequest, InvalidState, NotFound, TesseraError
from tessera.core.locations.default_catalog import default_catalog
from tessera.messages import AgentId, Mail
from tessera.messages.json_rows import MessageRow

USER_NAME: Final = "operator"  # which also signs wakes
USER_ID: Final = AgentId("tessera-operator")
_HOST: Final = "local"


def is_user(name: str) -> bool:
    """Return True if a recipient's name stands for the user."""
    return name.strip().removeprefix("@").lower() in (USER_NAME, "user")


def refuse_tasks_for_user(recipient: str) -> None:
    """Raise `InvalidRequest` if a task's recipient is the user, who would never claim it."""
    if is_user(recipient):
        raise InvalidRequest("to: the user takes no tasks. Send mail, or name an agent or a program")


def register_user(mail: Mail) -> AgentId:
    """Add the user to the catalog if necessary, and return the user's id."""
    is_taken = False
    with suppress(NotFound):  # there is no catalog yet
        is_taken = any(each.agent.local_address == USER_NAME for each in mail.agents().subjects)
    with suppress(InvalidState):  # the user is already there
        # An agent's own address must not become ambiguous.
        mail.add_agent(f"{_HOST}.{USER_ID if is_taken else USER_NAME}", id=str(USER_ID))
    return USER_ID


def unread_by_user(mail: Mail) -> list[MessageRow]:
    """Return the user's unread messages with their bodies, oldest first. Creates nothing."""
    try:
        return mail.ls(USER_ID, include_body=True)
    except NotFound:
        return []


def unread_by_user_or_nothing() -> list[MessageRow]:
    """Return the unread messages in the default catalog, for views that its errors must not interrupt."""
    with suppress(TesseraError, OSError), Mail(default_catalog()) as mail:
        return unread_by_user(mail)
    return []
