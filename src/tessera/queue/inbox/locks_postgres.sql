-- name: inbox_page
-- One process at a time empties the inbox, because a task may depend on an earlier one. Applications take no lock.
select pg_advisory_xact_lock(1413829459, 38);
