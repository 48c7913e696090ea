"""Conversations and the newest messages, collected from all agents' mailboxes.

The `Catalog` is the directory of all mail. A `Subject` is an agent with its mailboxes, and not a message's
subject line. A message's filename is its id, and sorts by time.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace

from tessera.core.errors import NotFound
from tessera.messages import mailboxes
from tessera.messages.address_book import Catalog, Subject
from tessera.messages.errors import LedgerDamaged
from tessera.messages.message_text import Parsed


@dataclass(frozen=True, slots=True)
class Post:
    """A message in a conversation. `depth` is its distance from the first message."""

    filename: str
    from_: str | None
    subject: str | None
    in_reply_to: str | None
    depth: int = 0


@dataclass(slots=True)
class Thread:
    """A conversation in time order (`posts`) and in tree order (`tree`).

    `unreadable` lists read errors. If it is not empty, the conversation may be incomplete.
    """

    posts: list[Post] = field(default_factory=list)
    tree: list[Post] = field(default_factory=list)
    unreadable: list[str] = field(default_factory=list)


@dataclass(slots=True)
class Log:
    """The newest messages of some agents.

    Attributes:
        messages: Each message's filename, recipient and content, oldest first.
        total: The number of matching messages, including older ones.
        is_exact: False if older mail to other agents was not read, so that `total` may be too low.
        unreadable: Read errors. If there are any, messages may be missing.
    """

    messages: list[tuple[str, str, Parsed]] = field(default_factory=list)
    total: int = 0
    is_exact: bool = True
    unreadable: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Box:
    """An agent's open inbox or archive."""

    subject: Subject
    boxes: mailboxes.Boxes
    archive: bool
    filenames: list[str]
    unreadable: list[str]

    def read(self, filename: str) -> Parsed | None:
        """Return a message, or None if it is gone or unreadable."""
        try:
            content = self.boxes.message(filename, archive=self.archive)
            return None if content is None else mailboxes.parsed(content, filename)
        except (OSError, LedgerDamaged) as error:
            self.unreadable.append(f"{self.subject.place}: {error}")
            return None


def newest(catalog: Catalog, names: Collection[str], limit: int) -> Log:
    """Return the last `limit` messages from or to the agents with these `names`, or of all agents if none."""
    log = Log()
    for box in _every_box(catalog, log.unreadable):
        recipient = box.subject.agent.shown
        wants_whole_box = not names or recipient in names
        oldest_kept = log.messages[0][0] if len(log.messages) == limit else ""
        unexamined = box.filenames
        matches: list[tuple[str, str, Parsed]] = []
        while unexamined and unexamined[-1] >= oldest_kept and len(matches) < limit:
            filename = unexamined.pop()
            if (parsed := box.read(filename)) is not None and (wants_whole_box or parsed.from_ in names):
                matches.append((filename, recipient, parsed))
        log.messages = sorted(log.messages + matches, key=lambda message: message[0])[-limit:]
        log.total += len(matches) + (len(unexamined) if wants_whole_box else 0)
        if unexamined and not wants_whole_box:
            log.is_exact = False
    return log


def gather(catalog: Catalog, filename: str) -> Thread:
    """Return the conversation that contains a message. Raises `NotFound` if no mailbox has the message."""
    thread = Thread()
    posts = {
        name: Post(name, parsed.from_, parsed.subject, parsed.in_reply_to)
        for box in _every_box(catalog, thread.unreadable)
        for name in box.filenames
        if (parsed := box.read(name)) is not None
    }
    if filename not in posts:
        raise NotFound(f"message {filename!r} is not in any mailbox")
    replies: dict[str | None, list[Post]] = defaultdict(list)
    for _, post in sorted(posts.items()):  # Filenames start with a fixed-width timestamp.
        replies[post.in_reply_to].append(post)
    thread.tree = _depth_first(_root(posts, filename), posts, replies)
    thread.posts = sorted(thread.tree, key=lambda post: post.filename)
    return thread


def _every_box(catalog: Catalog, unreadable: list[str]) -> Iterator[_Box]:
    """Open each agent's inbox and archive in turn. Add read errors to `unreadable`."""
    for subject in catalog.book().subjects:
        try:
            with catalog.directory(subject) as home, mailboxes.Boxes.open(home) as boxes:
                for archive in (False, True):
                    yield _Box(subject, boxes, archive, boxes.listed(archive=archive), unreadable)
        except (OSError, LedgerDamaged) as error:
            unreadable.append(f"{subject.place}: {error}")


def _root(posts: dict[str, Post], filename: str) -> str:
    """Return the earliest available ancestor of a message, stopping if the replies form a cycle."""
    seen = {filename}
    while (parent := posts[filename].in_reply_to) in posts and parent not in seen:
        assert parent is not None
        seen.add(parent)
        filename = parent
    return filename


def _depth_first(root: str, posts: dict[str, Post], replies: dict[str | None, list[Post]]) -> list[Post]:
    """Return the root and its replies in depth-first order, each message once."""
    visited: dict[str, Post] = {}
    stack = [(posts[root], 0)]
    while stack:
        post, depth = stack.pop()
        if post.filename not in visited:
            visited[post.filename] = replace(post, depth=depth)
            stack += [(reply, depth + 1) for reply in reversed(replies[post.filename])]
    return list(visited.values())
