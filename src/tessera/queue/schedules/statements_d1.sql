-- name: save_schedule
-- rows: as arrays
-- Save a schedule, unless it has changed since it was read. A new schedule has revision 0.
insert into schedules (name, revision, queue, task, cron, timezone, every_seconds, missed, overlap, paused, settled_at,
                       next_at, last_task_id)
select :name, :revision, :queue, :task, :cron, :timezone, :every_seconds, :missed, :overlap, :paused, :settled_at,
  :next_at, :last_task_id
from given_rows j where true
on conflict (name) do update set revision = excluded.revision, queue = excluded.queue, task = excluded.task,
  cron = excluded.cron, timezone = excluded.timezone, every_seconds = excluded.every_seconds,
  missed = excluded.missed, overlap = excluded.overlap, paused = excluded.paused, settled_at = excluded.settled_at,
  next_at = excluded.next_at, last_task_id = excluded.last_task_id
where schedules.revision = excluded.revision - 1;
