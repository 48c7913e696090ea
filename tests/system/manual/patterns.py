"""How to run each durable pattern of the manual, and what it must do. The code comes from the pages."""

from dataclasses import dataclass, field, replace
from hashlib import sha256
from typing import Any

TUTORIAL = "docs/tutorials/durable.md"
REPLAY = "docs/explanations/replay.md"
REPLAY_RULES = "docs/reference/replay.md"
PIPELINES = "docs/reference/pipelines.md"
REFERENCE = "docs/reference/python.md"


@dataclass(frozen=True)
class Pattern:
    """One code block.

    Attributes:
        phrase: Identifies the block on its page.
        steps: The steps that must run, in order. "agent" stands for the run of a coding agent.
        call: The task's name and arguments. Without it, the block is a fragment of a task's body.
        setup: Code for the top of the module.
        follows: The phrase of an earlier block that this one continues.
        before: Code for the task's body, before a fragment.
        returns: The expression that the task returns after a fragment.
        edit: A text in the block and its replacement, for a variant that the page describes.
        extra_steps: What also runs if a step fails for the last time, by that step.
        from_scratch: The step after whose failure the clean-up removes what a retry needs.
    """

    page: str
    phrase: str
    steps: list[str]
    result: Any
    call: tuple[Any, ...] = ()
    setup: str = ""
    follows: str = ""
    before: str = ""
    returns: str = "effects"
    edit: tuple[str, str] = ("", "")
    answer: Any = True
    messages: Any = ()
    extra_steps: dict[str, list[str]] = field(default_factory=dict)
    from_scratch: str = ""


def guide(name: str) -> str:
    return f"docs/guides/{name}.md"


def unlisted(name: str) -> str:
    return f"tests/system/pages/unlisted/{name}.md"


def agent_output(prompt: str) -> Any:
    if prompt.startswith("List"):
        return ["api.py", "web.py"]
    return {"approved": True, "comments": ""} if prompt.startswith("Review") else "Done."


COMMIT = "a commit"  # stands for any hash
UPLOAD = b"two words"  # is in every store
FIX = 'await context.step("list", lambda: list(pending))'
ROWS = [{"id": 1}, {"id": 2}, {"id": 3}]
KEYED = Pattern(REPLAY_RULES, "in pending_rows()", ["summarise"] * 3, ROWS)
CHAT = Pattern(guide("streaming"), "# chats.py", ["reply"] * 2, None, ("chat",), messages=["a", "b", "bye"])
SDK = 'client, messages = OpenAI(), [{"role": "user", "content": "Ann"}]'
RAW_RESPONSE = Pattern(
    guide("steps"),
    "with_raw_response",
    ["ask"],
    ["You said: Ann", "request-1"],
    setup=SDK,
    returns="[reply.choices[0].message.content, request_id]",
)
CODECS = """[type(each).__name__ for each in await context.step("make", make_objects)]"""
INVOICE = Pattern(guide("waits"), "def invoice", [], "overdue", ("invoice",))

PATTERNS = [
    Pattern("README.md", "def count", [], 3, ("count", "one two three")),
    Pattern(
        guide("steps"),
        "fetch_orders",
        ["sync"],
        6,
        setup="import types; os, fetch_orders = types.SimpleNamespace(environ={'ACME_TOKEN': 'secret'}), len",
        returns="orders",
    ),
    Pattern(
        guide("waits"),
        "# pipeline.py",
        ["ask"] * 2,
        [f"You said: Summarise in five words: {each}" for each in "ab"],
        ("report", ["a", "b"]),
    ),
    Pattern(
        TUTORIAL,
        "# reviews.py",
        ["draft", "post"],
        "You said: Reply to: Bad. We will refund you.",
        ("reply", "Bad.", 1),
    ),
    Pattern(TUTORIAL, "retries=10", ["draft"], "<Reply to: a>", before="review = 'a'", returns="text"),
    Pattern(guide("steps"), "def find_order", ["extract"], {"number": 7}, ("find_order", "Order 7")),
    Pattern(
        guide("failures"),
        "# reports.py",
        ["summarise", "save"],
        None,
        ("report",),
        setup="import os; os.mkdir('out')",
    ),
    Pattern(
        guide("costs"),
        "# essays.py",
        ["outline", "write"],
        "You said: You said: Outline: a",
        ("essay", "a"),
        edit=("budget_usd=0.001", "budget_usd=1"),
    ),
    Pattern(guide("costs"), "def research", ["search"], None, ("research", "tides")),
    Pattern(REPLAY, "def onboard", ["welcome", "tips"], None, ("onboard",)),
    Pattern(unlisted("pipelines"), 'print("drafted")', ["draft", "publish"], ["hello", "<hello>"]),
    Pattern(
        unlisted("pipelines"),
        "set(devices)",
        ["owner"] * 2,
        {"a": "<a>", "b": "<b>"},
        before="devices, owners = 'ab', {}",
        returns="owners",
    ),
    Pattern(REPLAY, '"now"', ["now", "save"], True, returns="effects[0]['at'] == now"),
    Pattern(REPLAY, '"pending"', ["pending", *KEYED.steps], ROWS),
    KEYED,
    replace(KEYED, setup=f"rows = {ROWS}", edit=("row.id", "row['id']")),
    replace(KEYED, setup="rows = 'abc'", edit=("row.id", "row"), result=["a", "b", "c"]),
    Pattern(REPLAY, "messages.append", ["ask"], [1, "<[1]>"], before="messages = [1]", returns="messages"),
    Pattern(REPLAY_RULES, "Bot()", ["say"] * 3, "a b c", before="texts = 'abc'", returns="reply"),
    Pattern(
        REPLAY,
        "mark failed",
        ["publish"],
        "text",
        returns="effects[-1]",
        extra_steps={"publish": ["mark failed"]},
    ),
    Pattern(guide("failures"), "finally:", ["analyse", "delete"], "<2>", extra_steps={"analyse": ["delete"]}),
    Pattern(guide("agent-workflows"), "# bugs.py", ["agent"], COMMIT, ("fix", "slow")),
    Pattern(guide("agent-workflows"), "# migrate.py", ["agent"] * 3, [COMMIT] * 2, ("migrate", "requests")),
    Pattern(unlisted("reviewed-workflow"), "# reviewed.py", ["agent"] * 2, COMMIT, ("build", "cache")),
    CHAT,
    replace(CHAT, phrase="stoppable=True", call=("assistant",)),
    INVOICE,
    replace(INVOICE, messages={"payments": [500]}, result="paid 500"),
    Pattern(unlisted("pipelines"), "# replies.py", ["draft"], "You said: Reply briefly: a", ("reply", "a")),
    Pattern(guide("deploying"), "context.patched", ["moderate"], ["help"]),
    Pattern(guide("deploying"), '"charge"', ["charge"], [{"id": 7}]),
    Pattern(guide("failures"), "retries=5", ["draft"], "<hello>", returns="text"),
    Pattern(
        unlisted("pipelines"),
        "def study",
        ["upload", "analyse", "delete"],
        "You said: b",
        ("study", "a", "b"),
        extra_steps={"analyse": ["delete", "upload"]},
        from_scratch="analyse",
    ),
    Pattern(
        guide("frameworks"),
        "# support.py",
        [
            "support: start",
            "support: model",
            "support: tool look_up",
            "support: model",
            "support: tool refund",
            "support: model",
        ],
        "Order 7 is refunded.",
        ("answer", "Order 7"),
    ),
    Pattern(
        guide("frameworks"),
        "RecordedModel",
        ["model", "refund", "model"],
        "Order 8 is refunded.",
        ("support", "Order 8"),
    ),
    Pattern(
        guide("frameworks"),
        "StateGraph",
        ["model", "pay"],
        "Paid $5 for order 9.",
        ("handle_ticket", "Order 9"),
        answer={"order": 9, "dollars": 5},
    ),
    Pattern(guide("production"), "# pipeline.py", ["split"], 2, ("count_words", "two words")),
    Pattern("docs/reference/operations.md", "timeout=120", ["draft"], ["hello"]),
    Pattern(
        unlisted("pipelines"), "def summarise", ["summarise"], "You said: Summarise: a", ("summarise", "a")
    ),
    Pattern(
        guide("costs"),
        "def translate",
        ["reply"],
        "You said: In French: a",
        ("translate", "a"),
    ),
    Pattern(guide("schedules"), "def digest", [], "Nothing new.", ("digest",)),
    Pattern(
        unlisted("pipelines"),
        '"extract"',
        ["extract"],
        "Ann",
        setup=SDK,
        returns="reply.choices[0].message.parsed.name",
    ),
    Pattern(PIPELINES, "register_codec", ["make"], ["Money", "Prediction", "Agent"], returns=CODECS),
    RAW_RESPONSE,
    Pattern(unlisted("pipelines"), "def research", ["ask"], "Notes on tides", ("research", "tides")),
    Pattern(PIPELINES, "ignore_budget", ["save"], ["text"], setup="summary = draft"),
    Pattern(
        unlisted("pipelines"),
        "def archive",
        ["list", "archive", "archive"],
        None,
        ("archive",),
        edit=("list(pending):  # the fix: " + FIX, FIX + ":"),
    ),
    Pattern(
        PIPELINES,
        "def count_words",
        ["count"],
        2,
        ("count_words", sha256(UPLOAD).hexdigest()),
        setup="from reviews import app",
    ),
    Pattern(guide("transactions"), "connection=db", [], "receipt for order 1", ("send_receipt", 1)),
    Pattern(guide("transactions"), "def relay", [], "receipt for order 1", ("send_receipt", 1)),
    Pattern(PIPELINES, "def feature", ["draft", "post"], "You said: Reply to: a", ("feature", "a")),
    Pattern(
        PIPELINES,
        "def chat",
        ["reply"] * 6,
        12,
        ("chat", []),
        follows="def feature",
        messages=[*"abcdef", "bye"],
    ),
    Pattern(guide("web-apps"), "# web.py", ["summarise"], "You said: Summarise: a", ("summarise", "a")),
    Pattern(
        guide("web-apps"),
        "# jobs.py",
        ["read name", "write"],
        "You said: Welcome Ann to our shop",
        ("welcome", 1),
    ),
    Pattern(REFERENCE, "def publish", ["draft", "post"], "<<a>>", ("publish", "a")),
    Pattern(REFERENCE, "@app.task(retries=5)", [], 2, ("count", "a b")),
    Pattern(REFERENCE, "def fix", ["agent"], COMMIT, ("fix", "slow")),
    Pattern(REFERENCE, "context.patched", ["proofread"], "<a>", before="draft = 'a'", returns="draft"),
    Pattern(
        REFERENCE,
        "register_codec(Fraction",
        ["make"],
        "Fraction(1, 3)",
        returns="repr(await context.step('make', Fraction, 1, 3))",
    ),
    Pattern(REFERENCE, "retries=5, timeout=60", ["draft"], "<hello>", returns="text"),
]
