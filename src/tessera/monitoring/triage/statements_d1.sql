-- name: recount_jobs
-- rows: as arrays
-- Count the model jobs of several tasks again.
update jobs set uncounted = uncounted + 1 where serial in (select :serial from given_rows j);
