"""A random change lands if, and only if, it passes in a new clone with empty caches, excused tests aside."""

import random

import pytest

from tests.landing.caches import projects
from tests.support.long_runs import LONG, cases

CHANGES = 8 if LONG else 2


def random_change(sample, rng):
    """Return new versions of one or two files. At most one of them breaks the project."""
    first, *others = rng.sample(sorted(sample.versions), min(rng.randint(1, 2), len(sample.versions)))
    change = {name: sample.harmless.get(name, sample.versions[name][0]) for name in others}
    return change | {first: sample.versions[first][rng.random() < 0.6]}


def disturb(subject, rng):
    """Put the caches, and a service that one test needs, in a random state."""
    if rng.random() < 0.3:
        subject.outage.touch()
    actions = [subject.check_target, subject.prepare_target, subject.run_agent, subject.empty_caches]
    for action in rng.sample(actions, rng.randint(0, 2)):
        action()
    if rng.random() < 0.6:
        subject.outage.unlink(missing_ok=True)


@pytest.mark.timeout(1_200)  # each installation with pip takes seconds, even on an idle machine
@cases("seed", *range(5))
@pytest.mark.parametrize("sample_of", [projects.pip, projects.uv, projects.npm, projects.go])
def test_a_change_lands_only_if_it_passes_in_a_new_clone(scenario, sample_of, seed):
    rng = random.Random(f"{sample_of.__name__} {seed}")
    subject = scenario(sample_of)
    assert subject.check_target().failure is None

    for _ in range(CHANGES):
        disturb(subject, rng)
        target = subject.project.git("rev-parse", "main")
        change = random_change(subject.sample, rng)

        commit, has_landed = subject.lands(change)

        failures = subject.failures_in_new_clone(commit)
        if failures == {"test_service"}:
            failures -= subject.failures_in_new_clone(target)
        assert has_landed == (not failures), (list(change), failures)
