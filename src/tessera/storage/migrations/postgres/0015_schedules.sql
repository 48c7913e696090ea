-- Recurring schedules, in wall-clock time.
create table schedules (
  name text collate "C" primary key,
  revision bigint not null,
  queue bigint not null,
  task text not null,
  cron text,
  timezone text not null,
  every_seconds bigint,
  missed text not null,
  overlap text not null,
  paused smallint not null,
  settled_at bigint not null,
  next_at bigint,
  last_task_id text
) with (fillfactor = 50);
create index schedules_of_queue on schedules (queue, next_at);
