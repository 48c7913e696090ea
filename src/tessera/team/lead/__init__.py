"""The tools with which a lead, the agent that the user talks to, gives tasks to other agents and hears back.

A call of `delegate` takes this path:

1. `delegation_tools.Delegate` declares its arguments.
2. `sender.Sender.delegate` enqueues the task that `new_tasks` builds. Its input has the lead's text, and a
   `tessera.changes.assignments.Assignment` with the branch, the reviewer and the model.
3. A worker claims the task, `tessera.team.agents.prompts` turns that input into the agent's prompt, and
   `tessera.landing` checks, reviews and merges the agent's branch.
4. `reporter` and `reports` describe its stored `tessera.changes.change.Change` to the lead, and
   `tessera.monitoring.workflows.jobs` shows it on the job's page.

An agent that has not joined a queue cannot be woken. It uses `blocking_tools`, and waits in `status`.

Why: docs/decisions/team.md
"""
