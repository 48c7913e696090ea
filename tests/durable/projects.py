"""Import versions of a project's modules, as separate processes would."""

import sys
from types import ModuleType

import tessera

CORE = "app = tessera.App(store, queue='q')\n@app.task\ndef ping(): ..."
NAMES = ("shop_core", "shop_reports", "shop_mails", "shop_limits")


def imported(store, **sources):
    """Run the app's module and then `sources`, by module name. Return the app. No other module is loaded."""
    forget_modules()
    shared = {"tessera": tessera, "store": store}
    for name, source in {"core": CORE, **sources}.items():
        module = sys.modules[f"shop_{name}"] = ModuleType(f"shop_{name}")
        vars(module).update(shared)
        exec(source, vars(module))
        shared |= {key: value for key, value in vars(module).items() if not key.startswith("__")}
    return shared["app"]


def forget_modules():
    for name in NAMES:
        sys.modules.pop(name, None)


def task(name, **options):
    """Return the source of a task function."""
    return f"@app.task(**{options!r})\ndef {name}(): ...\n"


def stored(store):
    """Return the main number of each limit, budget and schedule in the store."""
    return {
        **{each.name: each.every_seconds for each in store.schedules()},
        **{each.kind: each.at_once for each in store.limits("q").limits},
        **{each.resource: each.at_once for each in store.shared_limits().limits},
        **{each.label: each.usd for each in store.budgets().rules},
    }
