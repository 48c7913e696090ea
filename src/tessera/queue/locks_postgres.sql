-- Locks that an operation takes before it reads a row, other than a task, that another operation may change.
-- Each lock is a separate statement, so the read that follows sees what was committed during the wait. Rows
-- of one table are locked in key order.

-- name: job_named
-- Lock a job, because another operation may finish it.
select j.status from jobs j where j.job_id = :job_id for no key update;

-- name: next_queue
-- New queues are numbered one at a time, so that concurrent definitions wait instead of colliding.
select pg_advisory_xact_lock(1413829459, 7);

-- name: suspects_of_worker
-- Crashed tasks are assigned by one transaction at a time, because a worker can have several claims in flight.
select pg_advisory_xact_lock(1413829459, 30);

-- name: next_requirement
-- New requirements are numbered one at a time, so that concurrent definitions wait instead of colliding.
select pg_advisory_xact_lock(1413829459, 8);
