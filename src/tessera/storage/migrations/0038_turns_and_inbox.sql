-- A queue's settings that are not columns of `queues`, such as `turns_by`, as a JSON object.
create table queue_settings (
  queue integer primary key references queues,
  settings text not null
) strict;

-- The tasks that applications have enqueued in their own transactions, until they enter their queues (see features/inbox).
-- `action` is what remains to be done: 'enqueue', then 'fail' or 'cancel' because of `problem`. It is null if nothing can be.
create table inbox (
  number integer primary key,
  task_id text not null,
  payload text not null,
  key_id text,
  created_at integer not null,
  action text default 'enqueue',
  problem text
) strict;
