"""A change: a task for a coding agent, which ends when its work is delivered.

It is one task in the queue, which passes between an agent's worker and the merge worker. Dependencies,
cancellation, retries, budgets and retention are therefore the queue's ordinary ones.

- What is asked for: `assignments`.
- What is stored: `change` has the state, and `stored` the merge worker's checkpoint and result. `problems`,
  `acceptance` and `reviews` have its questions.
- How it moves: `transitions.advance` applies one of the `events`, and `operations` writes the result.
- What people see: `state`. `lookups` reads through a store's API, and `loading` in one transaction, for the
  `cards` of the web UI. `git_history` checks that landed work is still in its branch.
- What people do: `steering` sends a message, asks for another round, or stops a change.

`tessera.team.agents` works on changes, and `tessera.landing` lands them.

Why: docs/decisions/coding-agents.md#a-change-is-one-task
"""
