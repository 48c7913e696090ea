-- name: rollup_cursor
-- Lock the cursor and everything behind it, so that nodes take turns.
select pg_advisory_xact_lock(1413829459, 28);
