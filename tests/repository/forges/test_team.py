"""The fake GitHub enforces the same rules as the real Gitea, so that tests on either forge mean something."""

from __future__ import annotations

import httpx
import pytest

from tests.repository.forges.proxy import LossyProxy
from tests.repository.forges.team import Team
from tests.support.waiting import until


def test_main_is_protected_and_a_lost_response_hides_a_write(team: Team, proxy: LossyProxy) -> None:
    first = team.open_issue("First", label="agent")
    second = team.open_issue("Second", by="outsider")
    team.add_dependency(second, blocked_by=first)
    with pytest.raises(AssertionError, match=r"(?i)protected branch"):
        team.push("main", {"a.txt": "direct\n"}, by="bot")
    failing = team.push("work", {"a.txt": "one\n"}, by="bot")
    number = team.open_pull("work", body=f"Closes #{first}")
    team.finish_ci(failing, passed=False, log="first line\nlast line")
    team.review(number, "changes_requested", lines=[("a.txt", 1, "Use two.")])
    head = team.push("work", {"a.txt": "two\n"}, by="bot")
    until(lambda: team.pull(number)["head"]["sha"] == head)
    team.finish_ci(head)
    with pytest.raises(AssertionError, match=r"(?i)approv|requested changes"):
        team.merge(number)
    team.review(number, "approved")
    team.merge(number)
    until(lambda: [issue["state"] for issue in team.issues()] == ["closed", "open"])
    assert team.files()["a.txt"] == "two\n"

    proxy.drop_next("POST .*/comments")
    url = httpx.URL(proxy.url).copy_with(path=f"{team.api_path}/repos/{team.repository}/issues/2/comments")
    with pytest.raises(httpx.RemoteProtocolError):
        team.http.post(url, json={"body": "Lost."}, headers={"Authorization": f"token {team.tokens['bot']}"})
    assert [comment["body"] for comment in team.comments(second)] == ["Lost."]
