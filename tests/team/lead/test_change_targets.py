"""A change lands in the branch that its lead had checked out, and nowhere else."""

import pytest

LANDING = {"check": "test ! -e broken", "strategy": "squash", "gates": True}


def test_each_change_lands_where_its_lead_was(team, project, tmp_path):
    team.set_up(landing=LANDING)
    linked = tmp_path / "linked"
    project.git("worktree", "add", "--quiet", "-b", "linked", str(linked))
    lead = team.lead()
    first = lead.change("await go", "write a a")
    project.git("switch", "--quiet", "-c", "other")
    second = lead.change("write b b")
    other_lead = team.lead(linked)
    third = other_lead.change("write c c")

    assert "landed in other" in lead.result(second)
    assert "landed in linked" in other_lead.result(third)
    assert "without the changes of" in lead.error("delegate", text="Next", worktree="change", needs=[first])
    (team.sessions / "go").touch()
    assert "landed in main" in lead.result(first)
    assert "merge that branch" in lead.until(lead.change("write e e", needs=[first]), "other lacks")
    assert "landed in other" in lead.result(lead.change("write d d", after=[first]))

    files = {name: project.files(name) for name in ("main", "other", "linked")}
    assert files == {"main": ["README", "a"], "other": ["README", "b", "d"], "linked": ["README", "c"]}
    assert (linked / "c").exists()
    lead.call("tell", task_id=first, text="More\nwrite f f")
    assert "landed in main" in lead.result(first)
    assert (project.files("main"), (project.path / "f").exists()) == (["README", "a", "f"], False)


@pytest.mark.costly
def test_a_change_is_refused_where_it_cannot_land(team, project):
    team.set_up(landing={"into": "agents"})
    lead = team.lead()

    assert "land only in agents" in lead.error("delegate", text="Add a", worktree="change")
    assert "apply only to a change" in lead.error("delegate", text="Look", worktree="read", review="scripted")
    assert "review: no agent of that" in lead.error(
        "delegate", text="Add", worktree="change", review="gemini"
    )
    project.git("switch", "--quiet", "--detach")
    assert "is not on a branch" in lead.error("delegate", text="Add a", worktree="change")


@pytest.mark.costly
def test_a_change_is_never_pushed(team, project, origin):
    team.set_up(landing={**LANDING, "push": "origin"})
    lead = team.lead()
    before = project.git("ls-remote", "origin")

    assert "landed in main" in lead.result(lead.change("write a a"))
    assert (project.git("ls-remote", "origin"), project.files()) == (before, ["README", "a"])
