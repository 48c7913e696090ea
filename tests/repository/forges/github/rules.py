"""The fake's classic branch protection and rulesets. Both apply only to `main`."""

from __future__ import annotations

from typing import Any

from tests.repository.forges.github.ci import Ci
from tests.repository.forges.github.state import Item, Refusal
from tests.repository.forges.team import Json


class Rules(Ci):
    """Administrators may bypass rulesets, and classic protection unless it has `enforce_admins`."""

    def repos_update_branch_protection(self, branch: str, **rules: Any) -> Json:
        self._needs_admin()
        assert branch == "main"
        self.protection = rules
        return {}

    def repos_get_branch(self, branch: str) -> Json:
        """Describe a branch. Of its classic protection, this reveals only the required checks."""
        if branch not in self.branches:
            raise Refusal(404, "Branch not found")
        classic = self.protection if branch == "main" else {}
        checks = dict(contexts=(classic.get("required_status_checks") or {}).get("contexts", []))
        return dict(
            name=branch,
            commit={"sha": self.branches[branch]},
            protected=bool(classic or self.repos_get_branch_rules(branch)),
            protection=dict(enabled=bool(classic), required_status_checks=checks),
        )

    def repos_get_branch_rules(self, branch: str) -> list[Json]:
        rulesets = enumerate(self.rulesets if branch == "main" else [], start=1)
        return [rule | {"ruleset_id": number} for number, rules in rulesets for rule in rules]

    def _parameters(self, item: Item, kind: str) -> list[Json]:
        """Return the parameters of the rules of one type that apply to a pull request."""
        rules = self.repos_get_branch_rules(item.base)
        return [rule.get("parameters", {}) for rule in rules if rule["type"] == kind]

    def _is_behind(self, item: Item) -> bool:
        is_strict = (self.protection.get("required_status_checks") or {}).get("strict")
        return bool(is_strict and item.base == "main") and not self.storage.contains(
            item.head, self.branches[item.base]
        )

    def _unmet_protection(self, item: Item) -> str | None:
        classic = self.protection if item.base == "main" else {}
        reviews = classic.get("required_pull_request_reviews")
        checks = classic.get("required_status_checks")
        return (reviews and self._unmet_reviews(item, reviews)) or (
            checks and self._unmet_checks(item, checks["contexts"])
        )

    def _unmet_ruleset(self, item: Item) -> str | None:
        unmet = [self._unmet_reviews(item, rule) for rule in self._parameters(item, "pull_request")]
        for rule in self._parameters(item, "required_status_checks"):
            unmet += [self._unmet_checks(item, [each["context"] for each in rule["required_status_checks"]])]
        return "\n\n".join(["Repository rule violations found", *filter(None, unmet)]) if any(unmet) else None

    def _unmet_reviews(self, item: Item, rule: Json) -> str | None:
        counted = [r for r in item.reviews if r["user"]["login"] in self.permissions]
        states = list({r["user"]["id"]: r["state"] for r in counted if r["state"] != "COMMENTED"}.values())
        if "CHANGES_REQUESTED" in states:
            return "A reviewer with write access has requested changes."
        if states.count("APPROVED") < (needed := rule["required_approving_review_count"]):
            return f"At least {needed} approving review is required by reviewers with write access."
        if rule.get("required_review_thread_resolution") and item.has_open_threads:
            return "A conversation must be resolved before this pull request can be merged."
        return None

    def _unmet_checks(self, item: Item, names: list[str]) -> str | None:
        results = {name: status["state"] for name, status in self.statuses.get(item.head, {}).items()}
        results |= {run["name"]: run["conclusion"] for run in self._check_runs(item.head)}
        for name in names:
            if self._is_behind(item) or results.get(name) not in ("success", "neutral", "skipped"):
                return f'Required status check "{name}" is expected.'
        return None

    def _allows(self, item: Item, method: str) -> bool:
        rules = self._parameters(item, "pull_request")
        return (
            self.options["allow_merge_commit" if method == "merge" else f"allow_{method}_merge"]
            and all(method in rule.get("allowed_merge_methods", [method]) for rule in rules)
            and not (method == "merge" and self._parameters(item, "required_linear_history"))
        )
