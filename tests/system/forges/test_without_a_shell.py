"""After `tessera up`, people do everything on the forge."""

from __future__ import annotations

import subprocess
import time

from tests.system.agents import waiting

# It asks first, then writes a wrong greeting, and fixes whatever its prompt describes.
AGENT = """\
prompt=$(cat)
case "$prompt" in
*"Add an exclamation mark"*) echo 'bonjour!' > greeting; echo 'Added the mark.' ;;
*"expected bonjour"*) echo bonjour > greeting; echo 'Corrected the spelling.' ;;
*"In French"*) echo bonjur > greeting; echo 'Added a greeting.' ;;
*) echo 'NEED INPUT: In which language?' ;;
esac
"""
SETTINGS = """\
port = 0
agents = [{{ command = "sh agent.sh" }}]
landing = {{ check = "test -e agent.sh", push = "origin", strategy = "squash" }}

[forge]
kind = "gitea"
url = "{url}"
poll_seconds = 1
issues = {{ label = "agents" }}
pull_requests = {{ merge = true }}
"""


def until(condition, what):
    """Poll slowly, because Gitea starts git processes for many requests."""
    return waiting.until(lambda: condition() or time.sleep(0.5), what)


def test_an_issue_with_a_question_a_ci_failure_and_a_review_is_merged(project, make_team):
    """Git has no credentials, so the token alone must do."""
    team = make_team("gitea", {"agent.sh": AGENT})
    project.git("remote", "add", "origin", f"{team.url}.git")
    project.git("fetch", "--quiet", "origin")
    project.git("reset", "--quiet", "--soft", "origin/main")
    project.git("checkout", "--quiet", "origin/main", "--", ".")
    project.write("swarm.toml", SETTINGS.format(url=team.url))
    project.env["GITEA_TOKEN"] = team.tokens["bot"]
    issue = team.open_issue("Add a greeting", label="agents")
    heads = []

    def await_post(number, text):
        def is_posted():
            assert up.poll() is None, up.communicate()
            return any(text in comment["body"] for comment in team.comments(number))

        until(is_posted, text)

    def next_head():
        def is_new():
            return [head for pull in team.pulls() if (head := pull["head"]["sha"]) not in heads]

        heads.extend(until(is_new, "a push"))
        return heads[-1]

    with project.start("up", stdout=subprocess.DEVNULL) as up:
        await_post(issue, "In which language?")
        team.comment(issue, "In French, please.")
        team.finish_ci(next_head(), passed=False, log="expected bonjour")
        (number,) = (pull["number"] for pull in team.pulls())
        await_post(number, "Corrected the spelling.")
        team.finish_ci(next_head())
        await_post(issue, "0 of 1 required approvals")
        team.review(number, "changes_requested", "Nearly.", [("greeting", 1, "Add an exclamation mark.")])
        await_post(number, "Added the mark.")
        team.finish_ci(next_head())
        until(lambda: team.requested_reviewers(number) == ["maintainer"], "the request for another review")
        team.review(number, "approved")
        await_post(issue, "Landed in `main`")
        up.terminate()
        up.communicate()
    assert (team.files()["greeting"], team.issue(issue)["state"]) == ("bonjour!\n", "closed")
    assert (team.pull(number)["merged_by"]["login"], len(team.pulls()), len(heads)) == ("bot", 1, 3)
