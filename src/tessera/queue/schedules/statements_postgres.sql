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
-- Find the unfinished task that each schedule's next task would overlap. The search starts at the schedule's last
-- task and follows its requeues. If the last of those was cancelled, it continues with the task that it waited for,
-- but only if the schedule created it (`scheduled`) and it did not merely hold the unique key. A requeued task has a
-- new id, so the search goes back to the original to learn that. `schedules` is a JSON array of [name, last task id].
with recursive found (name, serial, state, task_id, requeued_from, scheduled) as (
  select j.value ->> 0, t.serial, t.state, t.task_id, t.requeued_from, starts_with(t.task_id, (j.value ->> 0) || ':')
  from json_array_elements(cast(:schedules as json)) j (value) join tasks t on t.task_id = j.value ->> 1
  union select f.name, t.serial, t.state, t.task_id, t.requeued_from, n.scheduled or starts_with(t.task_id, f.name || ':')
  from found f join lateral (
    select r.serial, f.scheduled from tasks r where r.requeued_from = f.serial
    union all select f.requeued_from, false where not f.scheduled
    union all select d.dependency, false from task_deps d where d.dependent = f.serial
      and f.state = 5 and f.scheduled and not exists (select 1 from tasks r where r.requeued_from = f.serial)
  ) n on true join tasks t on t.serial = n.serial
)
select f.name, f.task_id from found f where f.state < 3 order by f.serial;
