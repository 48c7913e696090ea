-- The number of crashes in a row after which a task is dead. With 0, each crash counts as a failure instead.
alter table queues add column max_crashes integer not null default 0;

-- The task's last expired lease and its number of crashes, as JSON (see queue/leasing/lapses.py).
alter table tasks add column lapse text collate "default";

-- When each worker last announced that it serves a queue, and how many tasks it runs concurrently.
create table workers (
  worker text not null,
  queue integer not null,
  slots integer not null,
  seen_at integer not null,
  primary key (worker, queue)
) strict, without rowid;
create index workers_seen on workers (seen_at);
