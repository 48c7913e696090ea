-- name: grouped_children
-- row: GroupedChild
-- List a page of a task's children in the groups `names` (a JSON array), oldest first.
select p.origin, o.task_id as original_id, p.child,
  (select case when substr(s.key, 1, 7) = 'result:' and t.state = 3 then s.size end
   from steps s where s.serial = p.child order by s.number desc limit 1) as step_size
from (
  select m.origin, m.child
  from json_array_elements_text(cast(:names as json)) j (value)
  join lateral (
    select origin, child from group_members where serial = :serial and name = j.value and origin > :after
    order by origin limit :limit) m on true
  order by m.origin limit :limit
) p join tasks o on o.serial = p.origin join tasks t on t.serial = p.child
order by p.origin;

-- name: last_steps
-- row: LastStep
-- Get the last step of each task in `serials` (a JSON array).
select s.number, s.attempt, s.is_inherited, s.recorded_at, s.key, s.name, s.kind, s.duration_seconds, s.model,
  s.input_tokens, s.output_tokens, s.cost_usd, s.sha256, s.error, convert_to(s.blobs, 'UTF8') as blobs,
  convert_to(s.detail, 'UTF8') as detail, convert_to(s.output, 'UTF8') as output, s.serial
from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from steps where serial = j.value order by number desc limit 1) s on true;

-- name: jobs_among
-- row: Text
-- List the ids in `job_ids` (a JSON array) that model jobs have.
select m.job_id as value from json_array_elements_text(cast(:job_ids as json)) j (value)
  join lateral (select job_id from jobs where job_id = j.value collate "C" limit 1) m on true;
