"""Which tasks get a dead-end warning or a reflex, on every engine."""

import pytest

from tessera.core.names import REFLEXES
from tests.data.recall.scenes import TRACEBACK, fail, put, warned

pytestmark = pytest.mark.costly

ENDING = "Please add a test for this, and make sure that the existing tests still pass."
DEAD = {
    "pdf": ("Export invoices as PDF", "Customers want to download each invoice from the billing page."),
    "cart": ("Fix the rounding of cart totals", "With a discount, the total is one cent too high."),
    "mail": ("Retry bounced order emails", "sendOrderMail gives up when the relay is busy."),
    "stock": ("Update the stock level after a refund", "Returned items never reappear in the warehouse."),
}
DUPLICATES = {
    "pdf": "PDF export for an invoice\nAccounting needs a printable copy.",
    "cart": "Wrong price at checkout\nA discounted cart's total is rounded one cent too high.",
    "mail": "Order emails bounce and are not retried",
    "stock": "Refunds do not change stock levels",
}
OTHER_PROJECT = [
    "Add a code of conduct\nContributors have asked for one.",
    "Add a dark mode option\nThe editor is too bright for players at night.",
    "Fix the jump height in the second level\nThe player cannot reach the ledge after the bridge.",
    "Update the physics engine\nThe new version handles slopes and moving platforms.",
    "Export the replay of a match\nSpectators want to share clips with friends.",
]


def test_duplicates_are_warned_and_another_project_is_not(store):
    for task_id, (title, text) in DEAD.items():
        fail(store, task_id, {"title": title, "prompt": f"{text} {ENDING}"})
    for task_id, task in DUPLICATES.items():
        assert warned(store, f"{task}\n{ENDING}") == [task_id]
    assert [task for task in OTHER_PROJECT if warned(store, f"{task} {ENDING}")] == []


def test_a_title_and_the_end_of_an_error_match_however_long_the_rest_is(store):
    frames = "".join(f'  File "step{n}.py", line 1, in run\n    step{n + 1}()\n' for n in range(60))
    error = f"Traceback (most recent call last):\n{frames}OSError: disk quota exceeded"
    fail(
        store,
        "t",
        {"prompt": " ".join(f"word{n}" for n in range(9_000)), "title": "Rebuild the atlas"},
        error,
    )
    assert warned(store, "Rebuild the atlas") == warned(store, "disk quota exceeded") == ["t"]
    assert store.match_reflex("Rebuild the atlas").warnings[0].score == 1


def test_tracebacks_are_compared_by_their_errors(store):
    fail(store, "quota", {}, f"{TRACEBACK}OSError: disk quota exceeded")
    fail(store, "exit", {}, "exit 10")
    assert warned(store, f"{TRACEBACK}ZeroDivisionError: division by zero") == []
    assert warned(store, f"{TRACEBACK}OSError: the quota was exceeded") == ["quota"]
    assert warned(store, "Fix the login\n9. Open the page.\n10. Sign in.") == []


def test_many_equal_failures_still_warn(store):
    for n in range(20):
        fail(store, f"t{n}", {"title": f"Resize image {n}"}, "gateway timeout")
    fail(store, "other", {"title": "Audit the payments ledger"})
    assert "t0" in warned(store, "gateway timeout from payments")
    assert "t0" in warned(store, "Resize image 999")


def test_a_reflex_needs_meaningful_words(store):
    triggers = {"schema": "add a database migration", "profile": "getUserProfile hangs"}
    put(store, {key: {"trigger": trigger, "step": 1} for key, trigger in triggers.items()}, REFLEXES)

    def matched(query):
        return [(match.key, match.exact) for match in store.match_reflex(query).matches]

    assert matched("Add a dark mode option") == matched("Add tests") == []
    assert matched(f"{OTHER_PROJECT[1]} This needs database migrations. {ENDING}") == [("schema", False)]
    assert matched(f"{OTHER_PROJECT[1]}\n    - add a database migration\n{ENDING}") == [("schema", False)]
    assert matched("databse migraton") == [("schema", False)]
    assert matched("the user profile is hanging") == [("profile", False)]
    assert matched("getuserprofile HANGS") == [("profile", True)]


def test_scores_do_not_reveal_the_words_of_another_queue(store):
    fail(store, "own", {"title": "merge the ledgers"})
    fail(store, "hidden", {"title": "buy initech"}, queue="secret")
    limited = store.as_key(store.issue_key(queues=["once"], scopes=["store"]).key)
    right_guess = limited.match_reflex("merge ledgers initech")
    assert [warning.task_id for warning in right_guess.warnings] == ["own"]
    assert right_guess == limited.match_reflex("merge ledgers umbrella")


def test_a_trigger_with_typos_matches(store):
    queries = {
        "deploy staging": "eploy staging", "clear cache": "klear kache", "setup vpn": "set up vpn",
        "oauth2 expired": "oatuh2 expird", "fix npm": "fix nmp", "authentication error": "auth error",
    }  # fmt: skip
    put(store, {f"k{n}": {"trigger": each, "step": each} for n, each in enumerate(queries)}, REFLEXES)
    for trigger, query in queries.items():
        assert [match.step for match in store.match_reflex(query).matches] == [trigger]


def test_a_kind_counts_if_the_input_matches_too(store):
    fail(store, "csv", {"url": "https://x.example/a.csv"}, kind="import")
    fail(store, "invoice", {"customer": "acme", "currency": "euro", "plan": "yearly"}, kind="send_invoice")
    assert warned(store, "import a.csv") == ["csv"]
    assert warned(store, "send_invoice acme") == ["invoice"]
    assert warned(store, "import the users from LDAP") == warned(store, "send_invoice initech") == []


def test_common_abbreviations_match_their_words(store):
    queries = {
        "database migration fails with a lock timeout": "db migration",
        "the k8s rollout hangs on a readiness probe": "kubernetes rollout",
        "environment variables are missing in the container": "env variables",
    }
    put(store, {f"k{n}": {"trigger": each, "step": each} for n, each in enumerate(queries)}, REFLEXES)
    for trigger, query in queries.items():
        assert [match.step for match in store.match_reflex(query).matches] == [trigger]
    assert store.match_reflex("dns migration").matches == []
