-- name: slot_clock
-- row: SlotClock
-- remembered until: save_schedule, remove_schedule
-- When the next slot of a queue's schedules is, and when one of them was last settled.
select min(next_at) as next_at, max(settled_at) as settled_at from schedules where queue = :queue and paused = 0;

-- name: slot_clock_of_all
-- row: SlotClock
-- The same for every queue together.
select min(next_at) as next_at, max(settled_at) as settled_at from schedules where paused = 0;

-- name: queues_with_slots
-- row: Scalar
-- The queues with a schedule that has a slot to settle, or was settled in what is the future (`ahead`) by a clock that
-- has been put back since.
select distinct queue as value from schedules
where paused = 0 and (next_at <= :now or settled_at > :ahead) order by queue;

-- name: schedule_due
-- row: ScheduleRow
-- The first such schedule of a queue.
select s.* from schedules s
where s.queue = :queue and s.paused = 0 and (s.next_at <= :now or s.settled_at > :ahead) order by s.name limit 1;

-- name: schedule_named
-- row: ScheduleRow
-- One schedule.
select s.* from schedules s where s.name = :name;

-- name: schedules_page
-- row: ScheduleRow
-- A page of the schedules of some queues (a JSON array of numbers; null: all), by name.
select s.* from schedules s
where s.name > :after and (:queues is null or s.queue in (select value from json_each(:queues)))
order by s.name limit :limit;

-- name: save_schedule
-- A schedule as it shall be, if nobody has changed it since it was read; a new one has revision 0.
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
-- A schedule that makes no more tasks.
delete from schedules where name = :name and revision = :revision;

-- name: unfinished_of_schedule
-- row: Text
-- The task that a schedule's next one would overlap: its last one, or one that this was requeued as. Behind a cancelled
-- task whose id begins as the schedule's do, the one that it has waited for counts too.
with recursive earlier (serial, state, task_id) as (
  select serial, state, task_id from tasks where task_id = :task_id
  union select t.serial, t.state, t.task_id
  from earlier x cross join task_deps d on d.dependent = x.serial cross join tasks t on t.serial = d.dependency
  where x.state = 5 and substr(x.task_id, 1, length(cast(:beginning as text))) = :beginning
), later (serial, state, task_id) as (
  select x.serial, x.state, x.task_id from earlier x
  union select t.serial, t.state, t.task_id from later l cross join tasks t on t.requeued_from = l.serial
)
select l.task_id as value from later l where l.state < 3 order by l.serial desc limit 1;
