-- name: remove_statistics_marks
-- Delete the marks of the given tasks (a JSON array of ids).
delete from statistics_marks
where task_id = any (array(select value collate "C" from json_array_elements_text(cast(:task_ids as json)) j (value)));

-- name: job_versions
-- row: JobVersion
-- Lock the given jobs (a JSON array). Skipping locked jobs prevents deadlocks with operations that change several.
select j.job, j.uncounted from json_array_elements_text(cast(:jobs as json)) g (value)
  join jobs j on j.job = g.value::bigint for update of j skip locked;

-- name: remove_counted_changes
-- Delete the given changes (a JSON array).
delete from statistics_changes
where change = any (array(select value::bigint from json_array_elements_text(cast(:changes as json)) j (value)));

-- name: statistics_totals
-- row: BucketTotals
-- Add up buckets by the column that `by` names, and by `step` seconds.
select 0::bigint as span, 0::bigint as detail, (s.start - :since::bigint) / :step::bigint as start,
  case when :by::text = 'queue' then s.queue else 0 end as queue,
  case when :by::text = 'worker' then s.worker else '' end as worker,
  case when :by::text = 'model' then s.model else '' end as model, sum(done)::bigint as done,
  sum(failed)::bigint as failed, sum(expired)::bigint as expired, sum(dead)::bigint as dead,
  sum(opened)::bigint as opened, sum(jobs)::bigint as jobs, sum(unpriced)::bigint as unpriced, 0::bigint as names,
  sum(cost_usd) as cost_usd, sum(tokens) as tokens, max(seen_at) as seen_at,
  coalesce(string_agg(waits, '') filter (where :waits::bigint = 1), '') as waits,
  coalesce(string_agg(runs, '') filter (where :runs::bigint = 1), '') as runs
from statistics s
where s.span = :span and s.detail = :detail and s.start >= :since::bigint and s.start < :until
  and (:queues::text is null or s.queue in (select value::bigint from json_array_elements_text(:queues::text::json)))
  and (:workers::text is null or s.worker in (select value from json_array_elements_text(:workers::text::json)))
  and (:models::text is null or s.model in (select value from json_array_elements_text(:models::text::json)))
group by 3, 4, 5, 6;

-- name: unfinished_tasks
-- row: UnfinishedTasks
-- Count the unfinished tasks of the given queues (a JSON array). Null matches all.
select q.queue, q.name, coalesce((select sum(c.ready + c.leased + c.waiting) from counts c where c.queue = q.queue), 0)::bigint
  as tasks
from queues q
where :queues::text is null or q.queue in (select value::bigint from json_array_elements_text(:queues::text::json));
