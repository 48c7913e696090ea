-- name: spending_of_tasks
-- row: Spending
-- The job costs and the latest model of each task in the JSON array `serials` that has jobs.
select s.serial, s.cost_usd, s.unpriced, m.model
from (
  select b.serial, coalesce(sum(b.cost_usd), 0.0) as cost_usd, count(*) - count(b.cost_usd) as unpriced, max(b.job) as job
  from json_each(:serials) j cross join jobs b on b.serial = j.value::bigint group by b.serial) s
  cross join jobs m on m.job = s.job;

-- name: progress_of_tasks
-- row: ProgressRow
-- The latest progress report and checkpoint of each task in the JSON array `serials`.
select p.serial, p.fencing_token, p.line, p.fraction, p.told_at, p.checkpoint, p.saved_at
from json_each(:serials) j cross join progress p on p.serial = j.value::bigint;

-- name: prerequisites_of_tasks
-- row: Prerequisite
-- The dependencies of the tasks in the JSON array `serials`.
select d.dependent, d.dependency
from json_each(:serials) j cross join task_deps d on d.dependent = j.value::bigint
where d.is_child = 0 limit :limit;

-- name: short_briefs_of_tasks
-- row: TextOfTask
-- The briefs of the tasks in the JSON array `serials`, except those longer than `chars`.
select b.serial, cast(b.brief as blob) as text
from json_each(:serials) j cross join briefs b on b.serial = j.value::bigint
where length(b.brief) <= :chars;
