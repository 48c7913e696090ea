"""A change: one task for a coding agent, together with everything that follows until its work has landed.

The store has no record of a change as a whole. It has the user's task, a *landing* that checks, reviews and
merges the agent's branch, and a further *round* (an agent's task and a landing) for each repair or follow-up.

- What is stored: `names` has the ids that link these tasks, `calls` the options in a task's input, and
  `stored` the output and checkpoint of a landing. `problems`, `acceptance` and `reviews` have its questions.
- Its state: `chains` follows the rounds to their ending, and `state` derives what every interface shows.
  `git_history` checks that landed work is still in its branch, and `failures` finds what made a check fail.
- Reading: `lookups` uses a store's API. `loading` uses one transaction, for the `cards` of the web UI.
  `sent_rounds` gives the state to the tasks on a lead's list.
- Acting: `steering` sends a message or redoes a change, `rounds` starts the next round, and `cancelling` and
  `competing_attempts` stop one.

`tessera.team.lead` creates changes, `tessera.team.agents` works on them, and `tessera.landing` lands them.

Why: docs/decisions/coding-agents.md#one-state-machine-follows-a-task
"""
