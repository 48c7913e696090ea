"""Read the rules for merging on GitHub: rulesets, classic branch protection and the repository's settings."""

from __future__ import annotations

import re
from contextlib import suppress
from urllib.parse import quote

from msgspec import Struct, field

from tessera.repository.forges import documents
from tessera.repository.forges.client import Client, Missing, Rejected
from tessera.repository.forges.model import Rules


class _RequiredCheck(Struct):
    context: str


class _Parameters(Struct):
    required_status_checks: list[_RequiredCheck] = []
    required_approving_review_count: int = 0
    allowed_merge_methods: list[str] | None = None
    operator: str = ""
    pattern: str = ""
    negate: bool = False


class Rule(documents.Item, kw_only=True):
    """One rule of a ruleset."""

    id: int = 0
    type: str
    ruleset_id: int = 0
    parameters: _Parameters = field(default_factory=_Parameters)

    def __post_init__(self) -> None:
        self.id = hash((self.ruleset_id, self.type))  # GitHub sends none, but pagination needs one

    @property
    def demand(self) -> str:
        """What a pattern rule requires, such as `must start with 'feat'`."""
        rule = self.parameters
        verbs = {"starts_with": "start with", "ends_with": "end with", "contains": "contain"}
        return f"must {'not ' * rule.negate}{verbs.get(rule.operator, 'match')} {rule.pattern!r}"

    def accepts(self, text: str) -> bool | None:
        """Return whether `text` meets a pattern rule, or None if Python cannot evaluate the pattern."""
        rule = self.parameters
        literal = re.escape(self.parameters.pattern)
        patterns = {"starts_with": f"^{literal}", "ends_with": f"{literal}$", "contains": literal}
        with suppress(re.error):
            if "[:" not in rule.pattern:  # Python would misread a POSIX character class
                return bool(re.search(patterns.get(rule.operator, rule.pattern), text)) != rule.negate
        return None

    def allows(self, method: str) -> bool:
        """Return True if the rule allows a merge method."""
        if self.type == "required_linear_history":
            return method != "merge"
        return method in (self.parameters.allowed_merge_methods or [method])


class _Contexts(Struct):
    contexts: list[str] = []


class Protection(Struct):
    """The part of a branch's classic protection that GitHub shows to accounts without admin rights."""

    enabled: bool = True
    required_status_checks: _Contexts = field(default_factory=_Contexts)


class _Branch(Struct):
    protection: Protection = field(default_factory=Protection)


def _merge_rules(client: Client, path: str, branch: str) -> Rules:
    """Return the rules of a branch in the repository at the API path `path`."""
    rules = ruleset_rules(client, path, branch)
    checks = [check.context for rule in rules for check in rule.parameters.required_status_checks]
    checks += _classic_protection(client, path, branch).required_status_checks.contexts
    methods = client.get(path, documents.Repository).merge_methods
    return Rules(
        required_checks=tuple(dict.fromkeys(checks)),
        approvals=max((rule.parameters.required_approving_review_count for rule in rules), default=0),
        methods=tuple(method for method in methods if all(rule.allows(method) for rule in rules)),
        has_merge_queue=any(rule.type == "merge_queue" for rule in rules),
    )


def ruleset_rules(client: Client, path: str, branch: str) -> list[Rule]:
    """Return the active rules of all rulesets that cover a branch, which need not exist."""
    with suppress(Missing, Rejected):  # old servers and free private repositories have no rulesets
        return list(client.items(f"{path}/rules/branches/{quote(branch, safe='')}", Rule))
    return []


def _classic_protection(client: Client, path: str, branch: str) -> Protection:
    """Return a branch's classic protection. If the token cannot read it, assume that it is enabled."""
    with suppress(Missing, Rejected):
        return client.get(f"{path}/branches/{quote(branch, safe='')}", _Branch).protection
    return Protection()
