-- name: put_statistics_mark
-- rows: as arrays
-- Store when several tasks were claimed or became ready again.
insert into statistics_marks (task_id, since) select :task_id, :since from given_rows j where true
on conflict (task_id) do update set since = excluded.since;

-- name: mark_job_counted
-- rows: as arrays
-- Record what was counted for several jobs, unless they have changed since they were read.
update jobs set uncounted = 0, counted_queue = :queue, counted_usd = :usd, counted_tokens = :tokens
from given_rows j where jobs.job = :job and jobs.uncounted = :uncounted;

-- name: add_statistics_change
-- rows: as arrays
-- Record several changes that no event describes.
insert into statistics_changes (at, queue, worker, model, done, failed, dead, opened, jobs, unpriced, cost_usd)
select :at, :queue, :worker, :model, :done, :failed, :dead, :opened, :jobs, :unpriced, :cost_usd from given_rows j;

-- name: put_statistics
-- rows: as arrays
-- Insert or replace several buckets.
insert into statistics (span, detail, start, queue, worker, model, done, failed, expired, dead, opened, jobs, unpriced,
  names, cost_usd, tokens, seen_at, waits, runs)
select :span, :detail, :start, :queue, :worker, :model, :done, :failed, :expired, :dead, :opened, :jobs, :unpriced,
  :names, :cost_usd, :tokens, :seen_at, :waits, :runs from given_rows j where true
on conflict (span, detail, start, queue, worker, model) do update set done = excluded.done, failed = excluded.failed,
  expired = excluded.expired, dead = excluded.dead, opened = excluded.opened, jobs = excluded.jobs,
  unpriced = excluded.unpriced, names = excluded.names, cost_usd = excluded.cost_usd, tokens = excluded.tokens,
  seen_at = excluded.seen_at, waits = excluded.waits, runs = excluded.runs;
