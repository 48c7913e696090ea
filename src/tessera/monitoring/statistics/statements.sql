-- name: rollup_position
-- row: RollupCursor
-- Get the last counted event, and whether anything is waiting to be counted.
select coalesce(c.revision, 0) as revision, coalesce(c.seq, 0) as seq, c.first_at,
  (select e.at from events e where e.seq > coalesce(c.seq, 0) order by e.seq limit 1) as next_at,
  coalesce((select cast(1 as bigint) from jobs where uncounted > 0 order by uncounted limit 1), 0) as has_jobs,
  coalesce((select cast(1 as bigint) from statistics_changes order by change limit 1), 0) as has_changes
from (select 1 as only_row) o left join statistics_cursor c on c.only_row = o.only_row;

-- name: rollup_cursor
-- row: RollupCursor
-- The same as `rollup_position`, for a transaction that will move the cursor. PostgreSQL locks it first.
select coalesce(c.revision, 0) as revision, coalesce(c.seq, 0) as seq, c.first_at,
  (select e.at from events e where e.seq > coalesce(c.seq, 0) order by e.seq limit 1) as next_at,
  coalesce((select cast(1 as bigint) from jobs where uncounted > 0 order by uncounted limit 1), 0) as has_jobs,
  coalesce((select cast(1 as bigint) from statistics_changes order by change limit 1), 0) as has_changes
from (select 1 as only_row) o left join statistics_cursor c on c.only_row = o.only_row;

-- name: move_rollup_cursor
-- Move the cursor, unless another transaction has moved it since it was read.
insert into statistics_cursor (only_row, revision, seq, first_at) values (1, :revision, :seq, :first_at)
on conflict (only_row) do update set revision = excluded.revision, seq = excluded.seq
where statistics_cursor.revision = excluded.revision - 1;

-- name: event_page
-- row: EventPage
-- Measure the page of events after a sequence number. Null means the cursor.
select count(*) as events, max(p.seq) as seq from (
  select e.seq from events e where e.seq > coalesce(:after, (select seq from statistics_cursor), 0)
  order by e.seq limit :limit) p;

-- name: events_to_count
-- row: CountedEvent
-- List the events in a range whose types are in a bit mask. The range defaults to everything after the cursor. Type 1
-- is `enqueued`, and type 2 is `claimed`.
select e.at, e.type, e.queue, e.task_id, e.worker, case when e.type in (2, 4) then e.data end as data,
  case when e.type <> 1 then (select m.since from statistics_marks m where m.task_id = e.task_id) end as marked,
  case when e.type = 2 then (select t.created_at from tasks t where t.task_id = e.task_id) end as created_at
from events e
where e.seq > coalesce(:after, (select seq from statistics_cursor), 0)
  and e.seq <= coalesce(:until, 9223372036854775807) and (cast(:types as bigint) >> e.type) & 1 = 1
order by e.seq;

-- name: put_statistics_mark
-- Store when a task was claimed or became ready again.
insert into statistics_marks (task_id, since) values (:task_id, :since)
on conflict (task_id) do update set since = excluded.since;

-- name: remove_statistics_marks
-- Delete the marks of the given tasks (a JSON array of ids).
delete from statistics_marks where task_id in (select value from json_each(:task_ids));

-- name: uncounted_jobs
-- row: UncountedJob
-- List the model jobs that changed since they were counted. The worker is found as in `latest_job_costs`.
select j.job, j.uncounted, j.created_at, t.queue, coalesce(j.worker,
    (select r.worker from results r where r.serial = j.serial and r.fencing_token = j.fencing_token limit 1),
    (select h.worker from leases h where h.serial = j.serial and h.fencing_token = j.fencing_token), '') as worker,
  j.model, j.usage, j.cost_usd, j.counted_queue, j.counted_usd, j.counted_tokens
from jobs j cross join tasks t on t.serial = j.serial
where j.uncounted > 0 order by j.uncounted, j.job limit :limit;

-- name: job_versions
-- row: JobVersion
-- Get the number of uncounted changes of the given jobs (a JSON array).
select j.job, j.uncounted from json_each(:jobs) g cross join jobs j on j.job = g.value;

-- name: uncounted_job_of
-- row: Scalar
-- Find an uncounted model job of the given tasks (a JSON array of serials).
select j.job as value from json_each(:serials) s cross join jobs j on j.serial = s.value::bigint where j.uncounted + 0 > 0 limit 1;

-- name: mark_job_counted
-- Record what was counted for a job, unless the job has changed since it was read.
update jobs set uncounted = 0, counted_queue = :queue, counted_usd = :usd, counted_tokens = :tokens
where job = :job and uncounted = :uncounted;

-- name: add_statistics_change
-- Record a change that no event describes.
insert into statistics_changes (at, queue, worker, model, done, failed, dead, opened, jobs, unpriced, cost_usd)
values (:at, :queue, :worker, :model, :done, :failed, :dead, :opened, :jobs, :unpriced, :cost_usd);

-- name: uncounted_changes
-- row: UncountedChange
-- List the oldest changes that are not counted yet.
select at, queue, worker, model, done, failed, dead, opened, jobs, unpriced, cost_usd, change
from statistics_changes order by change limit :limit;

-- name: remove_counted_changes
-- Delete the given changes (a JSON array).
delete from statistics_changes where change in (select value from json_each(:changes));

-- name: statistics_keyed
-- row: BucketTotals
-- Get the buckets with the given keys (a JSON array of arrays).
select s.* from json_rows(:keys) k cross join statistics s on s.span = (k.value ->> 0)::bigint and s.detail = (k.value ->> 1)::bigint
  and s.start = (k.value ->> 2)::bigint and s.queue = (k.value ->> 3)::bigint
  and s.worker = (k.value ->> 4) collate "C" and s.model = (k.value ->> 5) collate "C";

-- name: put_statistics
-- Insert or replace a bucket.
insert into statistics (span, detail, start, queue, worker, model, done, failed, expired, dead, opened, jobs, unpriced,
  names, cost_usd, tokens, seen_at, waits, runs)
values (:span, :detail, :start, :queue, :worker, :model, :done, :failed, :expired, :dead, :opened, :jobs, :unpriced,
  :names, :cost_usd, :tokens, :seen_at, :waits, :runs)
on conflict (span, detail, start, queue, worker, model) do update set done = excluded.done, failed = excluded.failed,
  expired = excluded.expired, dead = excluded.dead, opened = excluded.opened, jobs = excluded.jobs,
  unpriced = excluded.unpriced, names = excluded.names, cost_usd = excluded.cost_usd, tokens = excluded.tokens,
  seen_at = excluded.seen_at, waits = excluded.waits, runs = excluded.runs;

-- name: prune_statistics
-- Delete some buckets of one length that start before a time.
delete from statistics where (span, detail, start, queue, worker, model) in (
  select span, detail, start, queue, worker, model from statistics
  where span = :span and detail in (0, 1, 2, 3) and start < :before limit :limit);

-- name: statistics_totals
-- row: BucketTotals
-- Add up buckets by the column that `by` names, and by `step` seconds. `start` is the number of steps after `since`.
-- The filters are JSON arrays, and null matches all. `waits` and `runs` are 1 to include that histogram.
-- Sorting is faster if the first key has many values, so the worker comes first.
select 0 as span, 0 as detail, (s.start - :since) / :step as start,
  case when :by = 'queue' then s.queue else 0 end as queue, case when :by = 'worker' then s.worker else '' end as worker,
  case when :by = 'model' then s.model else '' end as model, sum(done) as done, sum(failed) as failed,
  sum(expired) as expired, sum(dead) as dead, sum(opened) as opened, sum(jobs) as jobs, sum(unpriced) as unpriced,
  0 as names, total(cost_usd) as cost_usd, total(tokens) as tokens, max(seen_at) as seen_at,
  coalesce(group_concat(waits, '') filter (where :waits), '') as waits,
  coalesce(group_concat(runs, '') filter (where :runs), '') as runs
from statistics s
where s.span = :span and s.detail = :detail and s.start >= :since and s.start < :until
  and (:queues is null or +s.queue in (select value from json_each(:queues)))
  and (:workers is null or +s.worker in (select value from json_each(:workers)))
  and (:models is null or +s.model in (select value from json_each(:models)))
group by 5, 3, 4, 6;

-- name: unfinished_tasks
-- row: UnfinishedTasks
-- Count the unfinished tasks of the given queues (a JSON array). Null matches all.
select q.queue, q.name, c.ready + c.leased + c.waiting as tasks from counts c cross join queues q on q.queue = c.queue
where :queues is null or q.queue in (select value from json_each(:queues));
