"""The options for labels, and the commands for their budgets."""


def test_labels_select_tasks_and_one_value_gets_another_amount(cli, store):
    for name in ("acme", "zeta"):
        cli("enqueue", "q", "k", "{}", "--id", name, "--label", f"tenant={name}", "--label", "plan=free")
    cli("tasks", "cancel", "--label", "plan=free", "--label", "tenant=acme", "--reason", "r", "--yes")
    assert [store.task(name).state for name in ("acme", "zeta")] == ["cancelled", "ready"]

    cli("limits", "budget", "tenant", "--usd", "5")
    cli("limits", "budget", "tenant=acme", "--usd", "9")
    assert [store.budget("tenant", name).usd for name in ("acme", "zeta")] == [9, 5]
    cli("limits", "budget", "tenant=acme", "--remove")
    assert store.budget("tenant", "acme").usd == 5
