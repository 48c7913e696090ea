-- name: schedules_page
-- row: ScheduleRow
-- List schedules by name. `queues` is a JSON array of numbers, or null for all.
select s.* from schedules s
where s.name > :after and (cast(:queues as text) is null
  or s.queue = any (array(select json_array_elements_text(cast(:queues as json))::bigint)))
order by s.name limit :limit;

-- name: schedules_due
-- row: ScheduleRow
-- List a queue's due schedules, earliest first, up to about `chars` characters of task templates. Locks the rows, so
-- a node that waits for another one continues with the schedules that are still due.
select name, revision, queue, task, cron, timezone, every_seconds, missed, overlap, paused, settled_at, next_at,
  last_task_id
from (
  select p.*, sum(length(p.task)) over (order by p.next_at, p.name) - length(p.task) as chars_before
  from (
    select * from (
      select * from schedules where queue = :queue and paused = 0 and next_at <= :now
      order by next_at, name limit :limit for no key update) due
    union all
    select * from (
      select * from schedules
      where queue = :queue and paused = 0 and settled_at > :ahead and (next_at is null or next_at > :now)
      order by settled_at, name limit :limit for no key update) ahead
  ) p
) page where chars_before < :chars order by next_at, name;

-- name: unfinished_of_schedules
-- row: ScheduleTask
-- List the unfinished tasks that each schedule's next task would overlap, oldest first. These are its last task and
-- that task's successors. If a task was cancelled, the one it waited for counts too. `schedules` is a JSON array of
-- [name, last task id].
with recursive earlier (name, serial, state, task_id) as (
  select j.value ->> 0, t.serial, t.state, t.task_id
  from json_array_elements(cast(:schedules as json)) j (value) cross join tasks t on t.task_id = j.value ->> 1
  union select x.name, t.serial, t.state, t.task_id
  from earlier x cross join task_deps d on d.dependent = x.serial cross join tasks t on t.serial = d.dependency
  where x.state = 5 and substr(x.task_id, 1, length(x.name) + 1) = x.name || ':'
), later (name, serial, state, task_id) as (
  select x.name, x.serial, x.state, x.task_id from earlier x
  union select l.name, t.serial, t.state, t.task_id from later l cross join tasks t on t.requeued_from = l.serial
)
select l.name, l.task_id from later l where l.state < 3 order by l.serial;
