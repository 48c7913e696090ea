"""Price a step's model calls, charge them to budgets, and respect the providers' limits."""
