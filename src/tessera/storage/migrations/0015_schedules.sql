-- Recurring schedules. `task` holds the fields of the task to create. `settled_at` and `next_at` are wall-clock
-- times, which can go backwards, unlike the store's own timestamps.
create table schedules (
  name text primary key,
  revision integer not null,
  queue integer not null references queues,
  task text collate "default" not null,
  cron text collate "default",
  timezone text collate "default" not null,
  every_seconds integer,
  missed text collate "default" not null,
  overlap text collate "default" not null,
  paused smallint not null,
  settled_at integer not null,
  next_at integer,
  last_task_id text collate "default"
) strict, without rowid with (fillfactor = 50);
create index schedules_of_queue on schedules (queue, next_at);
