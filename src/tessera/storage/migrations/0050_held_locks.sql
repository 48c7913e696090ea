-- The resources of tasks that were cancelled while they ran. They count as used until the worker that has `key_id`
-- reports that it has stopped, or its lease would have expired.
create table held_locks (
  task_id text not null primary key,
  serial integer not null,
  queue integer not null,
  uses text not null,
  key_id text,
  expires_at integer not null
) strict, without rowid;
create index held_locks_expiring on held_locks (queue, expires_at);

-- The kinds of task that a worker claims, as a JSON array. Null if it claims all kinds, or has not announced them.
alter table workers add column announced_kinds text;
