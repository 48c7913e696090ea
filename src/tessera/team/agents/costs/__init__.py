"""Count what an agent spends, and compare it with budgets."""
