-- What a verb locks before it reads a row, other than a task's, that it decides by and another one may change. A lock is
-- a statement of its own: the one that follows sees what was committed while it waited. Of several rows, those of one
-- table are locked in the order of their keys.

-- name: job_named
-- A job, whose status another one may end.
select j.status from jobs j where j.job_id = :job_id for no key update;

-- name: next_queue
-- New queues are numbered one at a time, so that concurrent definitions wait instead of colliding.
select pg_advisory_xact_lock(1413829459, 7);
