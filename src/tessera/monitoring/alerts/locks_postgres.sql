-- Every transaction that writes alerts takes one advisory lock first. Only one node sends alerts, so the lock is
-- uncontended, and its cost does not grow with the number of alerts.

-- name: node_role
-- Lock all alerts and the sender role.
select pg_advisory_xact_lock(1413829459, 6);

-- name: alert_states
-- Lock all alerts and the sender role.
select pg_advisory_xact_lock(1413829459, 6);

-- name: alert_named
-- Lock all alerts and the sender role.
select pg_advisory_xact_lock(1413829459, 6);

-- name: alerts_of_tasks
-- Lock all alerts and the sender role.
select pg_advisory_xact_lock(1413829459, 6);
