"""Which code may create, change and remove limits, budgets and schedules."""

import runpy
import shlex
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier

import pytest
from click.testing import CliRunner

import tessera
from tessera.cli.main import main
from tessera.durable.deploying import ranking
from tessera.durable.deploying.old_record import OLD_RECORD
from tessera.monitoring.declarations import mismatches, read_ledger
from tests.durable.projects import CORE, forget_modules, imported, stored, task

LIMITS = "app.limit('provider', at_once=8)\napp.budget('tenant', usd=50)\n"
REPORTS = task("digest", every=60, at_once=2) + LIMITS
EVERYTHING = {"q.digest": 60, "digest": 2, "provider": 8, "tenant": 50}


@pytest.fixture(autouse=True)
def _unload():
    yield
    forget_modules()


def test_only_the_declaring_module_removes(store):
    imported(store, reports=REPORTS).setup()
    imported(store, mails=task("send")).setup()
    imported(store).setup()
    assert stored(store) == EVERYTHING

    imported(store, reports="").setup()
    assert stored(store) == {}


def test_a_helper_declares_for_the_module_that_calls_it(store):
    core = CORE + "\ndef minutely(function): return app.task(every=60)(function)"
    imported(store, core=core, reports="@minutely\ndef digest(): ...").setup()
    imported(store, core=core, mails=task("send")).setup()
    assert stored(store) == {"q.digest": 60}


def test_only_a_process_that_has_imported_a_helper_removes_what_that_declares(store):
    register = "def register(app): app.budget('tenant', usd=50)"
    imported(store, limits=register, reports="register(app)").setup()
    imported(store, reports="").setup()
    assert stored(store) == {"tenant": 50}

    imported(store, limits="def register(app): ...", reports="register(app)").setup()
    assert stored(store) == {}


def test_another_app_in_the_same_module_removes_nothing(store):
    core = CORE + "\nother = tessera.App(store, queue='q')\nother.limit('provider', at_once=8)\nother.setup()"
    imported(store, core=core).setup()
    assert stored(store) == {"provider": 8}


def test_a_script_is_known_by_its_path(store, tmp_path):
    def run(directory, source):
        script = tmp_path / directory / "job.py"
        script.parent.mkdir(exist_ok=True)
        script.write_text(f"import tessera\n{CORE}\n{source}\napp.setup()")
        runpy.run_path(str(script), {"store": store}, "__main__")

    run("first", LIMITS)
    run("second", "")
    assert stored(store) == {"provider": 8, "tenant": 50}
    run("first", "")
    assert stored(store) == {}


@pytest.mark.parametrize("old", ["", task("digest"), REPORTS.replace("=8", "=3").replace("=60", "=30")])
def test_older_code_changes_nothing_until_a_rollback(tmp_path, old, caplog):
    path = str(tmp_path / "store.db")
    with tessera.open(path) as store:
        imported(store, reports=old).setup()
        before = stored(store)
        imported(store, reports=REPORTS).setup()
        imported(store, reports=old).setup()
        assert stored(store) == EVERYTHING

        command = shlex.split(caplog.messages[-1].partition("run: tessera ")[2])
        assert CliRunner().invoke(main, [*command, "--store", path]).exit_code == 0
        imported(store, reports=old).setup()
        assert stored(store) == before
        imported(store, reports=REPORTS).setup()
        assert before.items() <= stored(store).items()

        imported(store, reports=REPORTS).setup(rollback=True)
        assert stored(store) == EVERYTHING
        assert "no app has run" in CliRunner().invoke(main, ["rollback", "abc", "--store", path]).output


def test_declarations_move_between_modules(store, caplog):
    imported(store, reports=REPORTS).setup()
    imported(store, reports="", limits=LIMITS, mails=task("digest", every=60, at_once=2)).setup()
    assert (stored(store), caplog.messages) == (EVERYTHING, [])

    imported(store, reports=REPORTS).setup()
    imported(store, limits=task("other"), mails=task("digest")).setup()
    assert stored(store) == {}


def test_status_names_orphans_and_their_schedule_piles_up_nothing(store, world):
    imported(store, reports=REPORTS).setup()
    store.define_schedule("by-hand", task={"queue": "q", "kind": "manual", "brief": {}}, every_seconds=60)
    assert [each.command for each in mismatches(store)] == ["tessera schedules remove q.digest"]

    for _ in range(5):
        world.pass_seconds(60)
        store.announce_worker("mails", ["q"], 1, kinds=["send"])
        store.reap()
    assert sorted(each.kind for each in store.tasks("q").tasks) == ["digest", *["manual"] * 5]
    assert {each.command for each in mismatches(store)} == {
        "tessera schedules remove q.digest",
        "tessera limits define q --kind digest",
        "tessera limits unshare provider",
        "tessera limits budget --remove tenant",
    }


@pytest.mark.costly
def test_the_commands_in_status_remove_the_orphans(tmp_path):
    path = str(tmp_path / "store.db")

    def run(*arguments):
        result = CliRunner().invoke(main, [*arguments, "--store", path])
        assert result.exit_code == 0, result.output
        return result.stdout

    with tessera.open(path) as store:
        imported(store, reports=REPORTS).setup()
        imported(store, mails=task("send")).work(drain=True)
        assert "no running worker declares the budget on tenant" in run("status")
        for mismatch in mismatches(store):
            run(*shlex.split(mismatch.command)[1:])

        assert stored(store) == {}
        assert "declares" not in run("status")


def test_declarations_recorded_by_app_are_adopted(store):
    """Releases up to 0.9 recorded them without a module, and raised a queue's attempts for `retries`."""
    store.define_queue("q", max_attempts=10)
    store.define_limit("q", kind="digest", at_once=2)
    store.define_shared_limit("provider", at_once=1)  # by hand
    store.define_budget("tenant", usd=50)
    old = {
        ("limit", "digest", "q"): {"at_once": 2, "per_minute": None},
        ("shared limit", "provider", ""): {"at_once": 8, "per_minute": None},
        ("budget", "tenant", ""): {"usd": 50, "tokens": None, "per": "month"},
        ("retries", "q", "q"): {"usual": 3, "needed": 10},
    }
    owner = "shop_core (queue q)"
    record = [dict(target=key, owner=owner, settings=value, is_applied=True) for key, value in old.items()]
    store.put_record(*OLD_RECORD, record)

    imported(store, mails=task("send")).setup()
    assert (stored(store), len(mismatches(store))) == ({"digest": 2, "provider": 1, "tenant": 50}, 3)
    assert store.queues()[0].max_attempts == 3

    imported(store, reports=task("digest") + LIMITS).setup()
    assert stored(store) == {"provider": 1, "tenant": 50}
    imported(store, reports=task("digest")).setup()
    assert stored(store) == {"provider": 1}


def test_a_worker_that_cannot_learn_its_age_changes_nothing(store, caplog):
    imported(store, reports=REPORTS).setup()
    admin = store.as_key(store.issue_key(queues=["*"], scopes=["admin"]).key)
    imported(admin, reports=REPORTS.replace("=8", "=3")).worker()
    assert stored(store) == EVERYTHING
    assert "--resource provider --at-once 3" in caplog.text

    imported(admin, reports=REPORTS.replace("=8", "=3")).setup()
    assert stored(store)["provider"] == 3


def test_the_record_is_bounded(store, monkeypatch):
    for name in ("MODULES_PER_STORE_MAX", "VERSIONS_PER_MODULE_MAX", "PROGRAMS_MAX"):
        monkeypatch.setattr(ranking, name, 2)
    imported(store, mails=task("send")).setup()
    for number in range(1, 6):
        imported(store, limits=f"app.limit('provider', at_once={number})").setup()

    ledger, _ = read_ledger(store)
    assert (len(ledger.modules), len(ledger.programs), len(ledger.entries[0].values)) == (2, 2, 2)
    assert stored(store) == {"provider": 5}


def test_workers_that_start_together_on_postgres(dsn):
    sources = [REPORTS.replace("=8", "=3"), REPORTS, REPORTS, ""]
    barrier = Barrier(len(sources))

    def start(app):
        barrier.wait()
        app.setup()
        app.close()

    with tessera.open(dsn) as store, ThreadPoolExecutor(len(sources)) as threads:
        imported(store, reports=sources[0]).setup()
        apps = [
            imported(dsn, reports=source) if source else imported(dsn, mails=task("send", every=5))
            for source in sources
        ]
        forget_modules()
        for app in apps:
            app._variable = lambda: "app"  # their modules cannot all be loaded
        list(threads.map(start, apps))

        assert stored(store) == {**EVERYTHING, "q.send": 5}
