"""A store with three joined agents at work, and their mail to the user."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import tessera
from tessera.api.untrusted import attributed
from tessera.messages import Mail
from tessera.team.joined import mail_recipients
from tests.server.running import RunningService, serving

LEAD = "box.shop-claude-1"
CODEX = "box.shop-codex-1"
CLAUDE = "box.shop-claude-2"
ANSWER = """# Review of the checkout

I found **two problems** in `cart/__init__.py`; see [the guide](https://example.org/guide).

1. The total ignores the discount.
2. An empty cart raises an error.

| File | Line | Problem | Severity | Suggested change | Covered by a test |
|---|--:|---|---|---|---|
| cart/totals.py | 41 | The discount is ignored | high | Subtract it before the tax | test_discounted_total |

```python
def total(cart):
    return sum(line.price * line.quantity for line in cart.lines) - cart.discount + cart.shipping
```

 cart/__init__.py |  2 +-
 cart/totals.py   | 10 +++++-----
 2 files changed, 6 insertions(+), 6 deletions(-)
"""
QUESTION = "Which currency should `total` use?\n\n- **EUR**, as the invoices do\n- USD, as the tests do"
LETTER = "The staging database is **full**. May I delete `orders_2019`?"


def delegate(store: tessera.Tessera, task_id: str, words: str, agent: str) -> None:
    """Add a task from the lead, as its `delegate` tool does, and let `agent` claim it."""
    text = attributed("task", words, f"The AI agent {LEAD}")
    store.enqueue("team", text, task_id=task_id, title=words.partition("\n")[0], sender=LEAD, recipient=agent)
    store.claim("team", agent, addresses=[agent])


@contextmanager
def serving_team(directory: Path, answer: str = ANSWER, letter: str = LETTER) -> Iterator[RunningService]:
    """Serve a team that has answered one task, is asking about another, and is working on a third."""
    with tessera.open(str(directory / "store.db")) as store:
        store.define_queue("team")
        for name, state in ((LEAD, "idle"), (CODEX, "busy"), (CLAUDE, "idle")):
            store.announce_agent(name, ["team"], name.split("-")[1], state, "far")
        delegate(store, "review", "Review the checkout\n\nLook at **totals** first.", CODEX)
        store.submit("review", 1, answer, "once")
        delegate(store, "asking", "Add a currency", CLAUDE)
        store.park("asking", 1, QUESTION)
        delegate(store, "running", "Fix the discount", CODEX)
        store.note("The rounding is in `money.py`.", "running", worker=CODEX)
    with Mail(str(directory / "catalog")) as mail:
        mail.add_agent(CLAUDE)
        mail.send(CLAUDE, mail_recipients.register_user(mail), letter, subject="Disk space")
    with serving(directory, TESSERA_CATALOG=str(directory / "catalog")) as running:
        yield running
