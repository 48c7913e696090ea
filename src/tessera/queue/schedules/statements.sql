-- name: slot_clock
-- row: SlotClock
-- remembered until: save_schedule, remove_schedule
-- Get the next slot of a queue's schedules, and the last time that one of them was processed.
select (select min(next_at) from schedules where queue = :queue and paused = 0) as next_at,
  (select max(settled_at) from schedules where queue = :queue and paused = 0) as settled_at;

-- name: slot_clock_of_all
-- row: SlotClock
-- Get the next slot of all schedules, and the last time that one of them was processed.
select min(next_at) as next_at, max(settled_at) as settled_at from schedules where paused = 0;

-- name: queues_with_slots
-- row: Scalar
-- List the queues with a schedule that is due, or that was processed after `ahead` because the clock has since been
-- set back.
select q.queue as value from queues q
where (select min(next_at) from schedules where queue = q.queue and paused = 0) <= :now
   or (select max(settled_at) from schedules where queue = q.queue and paused = 0) > :ahead
order by q.queue;

-- name: schedules_due
-- row: ScheduleRow
-- List a queue's due schedules, earliest first, up to about `chars` characters of task templates.
select name, revision, queue, task, cron, timezone, every_seconds, missed, overlap, paused, settled_at, next_at,
  last_task_id
from (
  select p.*, sum(length(p.task)) over (order by p.next_at, p.name) - length(p.task) as chars_before
  from (
    select * from (
      select * from schedules where queue = :queue and paused = 0 and next_at <= :now
      order by next_at, name limit :limit) due
    union all
    select * from (
      select * from schedules
      where queue = :queue and paused = 0 and settled_at > :ahead and (next_at is null or next_at > :now)
      order by settled_at, name limit :limit) ahead
  ) p
) page where chars_before < :chars order by next_at, name;

-- name: schedule_named
-- row: ScheduleRow
-- Get a schedule by name.
select s.* from schedules s where s.name = :name;

-- name: schedules_page
-- row: ScheduleRow
-- List schedules by name. `queues` is a JSON array of numbers, or null for all.
select s.* from schedules s
where s.name > :after and (:queues::text is null or s.queue in integers(:queues))
order by s.name limit :limit;

-- name: save_schedule
-- Save a schedule, unless it has changed since it was read. A new schedule has revision 0.
insert into schedules (name, revision, queue, task, cron, timezone, every_seconds, missed, overlap, paused, settled_at,
                       next_at, last_task_id)
values (:name, :revision, :queue, :task, :cron, :timezone, :every_seconds, :missed, :overlap, :paused, :settled_at,
        :next_at, :last_task_id)
on conflict (name) do update set revision = excluded.revision, queue = excluded.queue, task = excluded.task,
  cron = excluded.cron, timezone = excluded.timezone, every_seconds = excluded.every_seconds,
  missed = excluded.missed, overlap = excluded.overlap, paused = excluded.paused, settled_at = excluded.settled_at,
  next_at = excluded.next_at, last_task_id = excluded.last_task_id
where schedules.revision = excluded.revision - 1;

-- name: remove_schedule
-- Delete a schedule, unless it has changed since it was read.
delete from schedules where name = :name and revision = :revision;

-- name: unfinished_of_schedules
-- row: ScheduleTask
-- Find the unfinished task that each schedule's next task would overlap. The search starts at the schedule's last
-- task and follows its requeues. If the last of those was cancelled, it continues with the task that it waited for,
-- but only if the schedule created it (`scheduled`) and it did not merely hold the unique key. A requeued task has a
-- new id, so the search goes back to the original to learn that. `schedules` is a JSON array of [name, last task id].
with recursive found (name, serial, state, task_id, requeued_from, scheduled) as (
  select j.value ->> 0, t.serial, t.state, t.task_id, t.requeued_from, instr(t.task_id, (j.value ->> 0) || ':') = 1
  from json_each(:schedules) j cross join tasks t on t.task_id = j.value ->> 1
  union select f.name, t.serial, t.state, t.task_id, t.requeued_from, f.scheduled
  from found f cross join tasks t on t.requeued_from = f.serial
  union select f.name, t.serial, t.state, t.task_id, t.requeued_from, instr(t.task_id, f.name || ':') = 1
  from found f cross join tasks t on t.serial = f.requeued_from where not f.scheduled
  union select f.name, t.serial, t.state, t.task_id, t.requeued_from, instr(t.task_id, f.name || ':') = 1
  from found f cross join task_deps d on d.dependent = f.serial cross join tasks t on t.serial = d.dependency
  where f.state = 5 and f.scheduled and not exists (select 1 from tasks r where r.requeued_from = f.serial)
)
select f.name, f.task_id from found f where f.state < 3 order by f.serial;
