-- Locks that an operation takes before it runs the statement of the same name.

-- name: lock_shared_limits
-- Serialize the claims that may start a task on a shared resource. Ending a lease does not take this lock.
select pg_advisory_xact_lock(1413829459, 27);

-- name: budget_to_change
-- Lock a budget, so that one task asks about it, and none starts to wait while it is being raised.
select b.budget from budgets b where b.budget = :budget for no key update;

-- name: label_budgets_to_change
-- Serialize the changes to rules, grants and questions, whose rows may not exist yet. Steps within budget take no lock.
select pg_advisory_xact_lock(1413829459, 35);
