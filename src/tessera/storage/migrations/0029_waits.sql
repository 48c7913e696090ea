-- The tasks that use `update_waits`, which can run while they have unfinished children. If `suspended_attempt` equals
-- the task's `attempts`, its last lease ended with a suspension, and `needs_cleanup` is what the worker declared then.
create table task_waits (
  serial integer primary key references tasks,
  suspended_attempt integer,
  needs_cleanup integer not null
) strict;

-- The named groups of a task's children. `origin` is the first task of a child's lineage, and `child` the current one.
-- The last two columns matter only while the parent is suspended: it wakes when no member of a `wake_set` is pending.
create table group_members (
  serial integer not null references tasks,
  origin integer not null,
  name text not null,
  child integer not null,
  wake_set text,
  is_pending integer not null default 1,
  primary key (serial, origin)
) strict, without rowid;
create index group_members_by_name on group_members (serial, name, origin, child);
create index group_members_by_child on group_members (child);
create index group_members_awaited on group_members (serial, wake_set, is_pending, child) where wake_set is not null;

-- A question of `update_waits` has a `wait_key` and holds its own answer. It is withdrawn once it is no longer listed.
alter table questions add column wait_key text;
alter table questions add column expires_at integer;
alter table questions add column is_withdrawn integer not null default 0;
create unique index questions_by_key on questions (serial, wait_key) where wait_key is not null;
create index questions_listed on questions (serial, is_withdrawn, question);
drop index questions_open;
create index questions_open on questions (queue, question) where answered_at is null and is_withdrawn = 0;
