"""A mailbox through which a test harness can exchange messages with agents.

`TESSERA_EVAL_REQUESTER` sets the mailbox's name. Messages to or from the mailbox are delivered normally, but
do not appear in any agent's list of sent messages. A sender or recipient is either a `Subject` (an agent) or
the mailbox's name.
"""

from __future__ import annotations

from contextlib import ExitStack

from tessera.core import limits
from tessera.core.errors import InvalidRequest, NotFound, Unavailable
from tessera.messages import naming
from tessera.messages.address_book import AGENTS, ARCHIVE, INBOX, Catalog, Subject
from tessera.messages.mailboxes import Boxes
from tessera.messages.sending import Draft


def open_boxes(catalog: Catalog, name: str) -> Boxes:
    """Open the `inbox` and `archive` of `name`, the mailbox that a test harness uses to mail agents.

    Raises `NotFound` if the inbox is missing. It is never created implicitly.
    """
    if not naming.is_component(name) or name == AGENTS:  # the mailbox is a sibling of `agents/`
        raise InvalidRequest(
            f"invalid name {name!r} for a test harness's mailbox: use only ASCII letters, digits, _ and -, "
            "and not the reserved name 'agents'"
        )
    home = catalog.root.sub_or_none(name)
    if home is None:
        raise NotFound(
            f"the test harness's mailbox {name!r} does not exist: create the directory {name}/inbox in "
            f"{catalog.path}"
        )
    with home, ExitStack() as stack:
        inbox = home.sub_or_none(INBOX)
        if inbox is None:
            raise NotFound(f"the mailbox {name!r} has no inbox: create an `inbox` directory in it")
        stack.enter_context(inbox)
        archive = home.sub_or_none(ARCHIVE)
        if archive is not None:
            stack.enter_context(archive)
        return Boxes(inbox, archive, stack.pop_all())


def send(catalog: Catalog, sender: Subject | str, to: Subject | str, draft: Draft) -> str:
    """Deliver a message between an agent and a test harness, and return the message's filename.

    For the harness, pass the name of its mailbox (`TESSERA_EVAL_REQUESTER`) as `sender` or `to`.

    Idempotency keys are not supported, and raise `InvalidRequest`. May also raise `NotFound` or
    `Unavailable`.
    """
    if draft.idempotency_key is not None:
        raise InvalidRequest(
            "idempotency_key: not supported for mail to or from a test harness: omit the key"
        )
    if isinstance(sender, Subject):
        text = draft.render(sender.agent.shown, sender.agent.id)
    else:
        text = draft.render(sender, None)
    try:
        with ExitStack() as stack:
            if isinstance(to, Subject):
                home = stack.enter_context(catalog.directory(to))
                boxes = stack.enter_context(Boxes.make(home))
            else:
                boxes = stack.enter_context(open_boxes(catalog, to))
            return _deliver(catalog, boxes, text.encode())
    except OSError as error:
        raise Unavailable(
            f"the message may not have been delivered ({error.strerror}): check the inbox before resending"
        ) from error


def _deliver(catalog: Catalog, boxes: Boxes, content: bytes) -> str:
    assert boxes.inbox is not None
    for _ in range(limits.MESSAGE_NAMES_MAX):
        filename = naming.fresh_filename(catalog.runtime.now_us() // 1_000, catalog.runtime.token())
        if boxes.has(filename):
            continue
        try:
            boxes.inbox.create(filename, content)
        except FileExistsError:
            continue
        return filename
    raise Unavailable(
        "the message was not sent, because no unused filename could be found for it: try again",
        definite=True,
    )
