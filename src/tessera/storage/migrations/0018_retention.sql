-- Configured retention periods. `what` is tasks, outputs, events, items, records or objects. `name` is a queue, feed,
-- store or bucket, or `*` for the default.
create table retention_terms (
  what text not null,
  name text not null,
  keep_seconds integer not null,
  set_at integer not null,
  primary key (what, name)
) strict, without rowid;

-- The progress of retention. It resumes after `place`, runs next at `look_at`, and last restarted from the oldest
-- entry at `begun_at`. `removed` is the running total.
create table retention_progress (
  what text not null,
  name text not null,
  place text not null,
  look_at integer not null,
  begun_at integer not null,
  removed integer not null,
  primary key (what, name)
) strict, without rowid;

-- The remains of removed tasks: one row per result, or one for the task's end if it had none. `leaf` is the row's
-- position in the signed tree. `task` is the id, as 16 bytes if the store generated it and otherwise as text.
-- `removed_on` is in days since the Unix epoch. `has_own_key` is 0 if the idempotency key was TASK_ID:FENCING_TOKEN.
create table removed_tasks (
  leaf integer primary key,
  fencing_token integer not null,
  at integer not null,
  lane integer not null references lanes,
  removed_on integer not null,
  state smallint not null,
  has_own_key smallint not null,
  task blob not null,
  sha256 blob
) strict;
create index removed_tasks_by_id on removed_tasks (task);

-- The custom idempotency keys of removed results, each as the first 16 bytes of its SHA-256.
create table removed_keys (
  key blob primary key,
  leaf integer not null references removed_tasks
) strict, without rowid;

-- The model costs of removed tasks. `day` is in days since the Unix epoch. An empty worker means unknown.
create table removed_costs (
  day integer not null,
  queue integer not null references queues,
  worker text not null,
  model text not null,
  jobs integer not null,
  unpriced integer not null,
  cost_usd real not null,
  primary key (day, queue, worker, model)
) strict, without rowid;

-- The signed tree of receipts, in one row: its leaf count, the roots of its full subtrees from largest to smallest,
-- and its signing secret.
create table receipt_log (
  log integer primary key,
  size integer not null,
  peaks blob not null,
  secret blob not null
) strict;

-- The roots of the tree's subtrees of 256 leaves (level 1), 65,536 leaves (level 2) and so on.
create table receipt_nodes (
  level integer not null,
  place integer not null,
  hash blob not null,
  primary key (level, place)
) strict, without rowid;

-- A blob that was stored directly is kept even after the object versions that use it are removed.
alter table blobs add column stands_alone integer not null default 1;
create index objects_by_blob on objects (sha256);
create index alert_tasks_of_task on alert_tasks (serial);
