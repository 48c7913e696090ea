"""Properties of the merge queue's schedule, on a simulated repository and clock."""

from math import ceil, log2

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tessera.landing.merging.schedule import Action, Place, Schedule, ahead_of

pytestmark = pytest.mark.costly


arrivals = st.lists(st.integers(0, 200), min_size=1, max_size=8).map(
    lambda at: dict(zip("abcdefgh", at, strict=False))
)
durations = st.sampled_from([0.1, 7, 300])
examples = settings(deadline=None, max_examples=200, derandomize=True)


class Simulation:
    """Runs a schedule. `passes(branches, simulation)` is the check, and takes `seconds`."""

    def __init__(self, arrive_at, seconds, passes, steps=3_000):
        self.landed = set()
        self.sent_back = set()
        self.blocked = set()
        self.checks = 0
        self.now = 0
        schedule = Schedule()
        due = dict(arrive_at)
        while due and (steps := steps - 1):
            started = self.now = max(self.now, min(due.values()))
            waiting = sorted((name for name in due if due[name] <= self.now), key=due.get)
            schedule = schedule.at(str(sorted(self.landed)), self.now)
            action, group = schedule.next(waiting, self.now)
            assert group
            if action is Action.RECALL:
                due |= dict.fromkeys(group, self.now)
                schedule = schedule.recalled([*waiting, *group], started, self.now)
                continue
            assert set(group) <= set(waiting)
            if action is Action.BLAME:
                assert frozenset(group) in schedule.failures
                schedule = schedule.left(*group, is_blocked=bool(schedule.target_failure))
                (self.blocked if schedule.target_failure else self.sent_back).update(group)
                due[group[0]] = self.now + max(5, seconds)
            else:
                self.checks += 1
                self.now += seconds
                failure = (
                    None
                    if passes(self.landed.union(group if action is Action.TRY else ()), self)
                    else "fails"
                )
                if action is Action.CHECK_TARGET:
                    schedule = schedule.target_checked(group, failure, started, self.now)
                elif failure:
                    schedule = schedule.failed(group, failure, started, self.now)
                else:
                    self.landed.update(group)
            due = {name: at for name, at in due.items() if name not in self.landed | self.sent_back}


def some(data, names, **sizes):
    return data.draw(st.sets(st.sampled_from(sorted(names)), **sizes))


@examples
@given(arrivals, durations, st.integers(0, 20), st.data())
def test_exactly_the_broken_branches_go_back_despite_a_flaky_run(arrive_at, seconds, flaky, data):
    broken = some(data, arrive_at)
    run = Simulation(arrive_at, seconds, lambda tree, run: not tree & broken and run.checks != flaky)
    assert (run.sent_back, run.landed) == (broken, arrive_at.keys() - broken)


@examples
@given(arrivals, durations, st.integers(0, 500), st.data())
def test_partial_fixes_land_despite_an_outage_and_a_broken_branch(arrive_at, seconds, outage, data):
    fixes = some(data, arrive_at, min_size=1)
    broken = some(data, arrive_at, max_size=1) - fixes
    run = Simulation(
        arrive_at, seconds, lambda tree, run: fixes <= tree and not tree & broken and run.now > outage
    )
    assert (run.sent_back, run.landed) == (broken, arrive_at.keys() - broken)


@settings(examples, max_examples=40)
@given(arrivals, durations)
def test_a_target_that_keeps_failing_blocks_every_branch_and_leaves_pauses(arrive_at, seconds):
    run = Simulation(arrive_at, seconds, lambda *_: False, steps=1_000)
    assert (run.blocked, run.landed, run.sent_back) == (set(arrive_at), set(), set())
    assert run.checks * seconds < 0.8 * run.now


@examples
@given(st.integers(1, 100), st.data())
def test_bisection_is_logarithmic(count, data):
    arrive_at = dict.fromkeys(map(str, range(count)), 0)
    broken = some(data, arrive_at, min_size=1, max_size=1)
    assert Simulation(arrive_at, 1, lambda tree, _: not tree & broken).checks <= ceil(log2(count)) + 5


def repairs_of(branches, stalled=()):
    """Land branches, given as (arrival, repair seconds, files), and return the times of each one's repairs.

    Any two changes of a file conflict. The repairs of the `stalled` branches never end.
    """
    due = {str(number): branch[0] for number, branch in enumerate(branches)}
    started = dict(due)
    based_at = dict.fromkeys(due, 0)
    repairs = {name: [] for name in due}
    landed = []
    line = {}
    while due:
        now, name = min((at, name) for name, at in due.items())
        _, seconds, files = branches[int(name)]
        conflicts = files & frozenset().union(*landed[based_at[name] :])
        own = line.get(name) or Place(now, name)
        own = Place(own.joined_at, name, "", conflicts | own.conflicts, files)
        if (ahead := ahead_of(own, line.values(), due.__contains__)) or conflicts:
            line[name] = own
        if ahead:
            assert ahead.files & files, "an unrelated branch waits"
            assert now < started[name] + 1_000, "a branch starves"
            due[name] += 1
        elif conflicts and name not in stalled:
            repairs[name].append(now)
            due[name] = now + seconds
            based_at[name] = len(landed)
        else:
            landed += [] if conflicts else [files]
            del due[name]
    return repairs.values()


def branches_with(files):
    return st.lists(st.tuples(st.integers(0, 20), st.integers(1, 9), files), min_size=1, max_size=12)


@examples
@given(branches_with(st.frozensets(st.integers(0, 2), max_size=1)), st.sets(st.sampled_from("0123")))
def test_a_conflict_costs_one_repair(branches, stalled):
    assert max(map(len, repairs_of(branches, stalled))) <= 1


@examples
@given(branches_with(st.frozensets(st.integers(0, 4))))
def test_overlapping_branches_all_land_with_at_most_one_repair_per_file(branches):
    assert all(
        len(times) <= len(files) for times, (*_, files) in zip(repairs_of(branches), branches, strict=True)
    )
