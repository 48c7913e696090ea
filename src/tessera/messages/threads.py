"""Reconstruction of a conversation from all agents' mailboxes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from tessera.core.errors import NotFound
from tessera.messages import mailboxes
from tessera.messages.address_book import Catalog
from tessera.messages.agents import Subject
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


def gather(catalog: Catalog, filename: str) -> Thread:
    """Return the conversation that contains a message. Raises `NotFound` if no mailbox has the message."""
    thread = Thread()
    posts = {
        name: Post(name, parsed.from_, parsed.subject, parsed.in_reply_to)
        for _, name, parsed in every_message(catalog, thread.unreadable)
    }
    if filename not in posts:
        raise NotFound(f"message {filename!r} is not in any mailbox")
    replies: dict[str | None, list[Post]] = defaultdict(list)
    for _, post in sorted(posts.items()):  # Filenames start with a fixed-width timestamp.
        replies[post.in_reply_to].append(post)
    thread.tree = _depth_first(_root(posts, filename), posts, replies)
    thread.posts = sorted(thread.tree, key=lambda post: post.filename)
    return thread


def every_message(catalog: Catalog, unreadable: list[str]) -> Iterator[tuple[str, str, Parsed]]:
    """Yield each delivered message's recipient, filename and content. Add read errors to `unreadable`."""
    for subject in catalog.book().subjects:
        try:
            with catalog.directory(subject) as home, mailboxes.Boxes.open(home) as boxes:
                yield from _read_all(boxes, subject, unreadable)
        except (OSError, LedgerDamaged) as error:
            unreadable.append(f"{subject.place}: {error}")


def _read_all(
    boxes: mailboxes.Boxes, subject: Subject, unreadable: list[str]
) -> Iterator[tuple[str, str, Parsed]]:
    for archive in (False, True):
        for filename in boxes.listed(archive=archive):
            try:
                content = boxes.message(filename, archive=archive)
                if content is not None:
                    yield subject.agent.shown, filename, mailboxes.parsed(content, filename)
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
