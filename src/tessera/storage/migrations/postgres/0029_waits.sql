-- The tasks that use `update_waits`, which can run while they have unfinished children. If `suspended_attempt` equals
-- the task's `attempts`, its last lease ended with a suspension, and `needs_cleanup` is what the worker declared then.
create table task_waits (
  serial bigint primary key,
  suspended_attempt bigint,
  needs_cleanup bigint not null
);

-- The named groups of a task's children. `origin` is the first task of a child's lineage, and `child` the current one.
-- The last two columns matter only while the parent is suspended: it wakes when no member of a `wake_set` is pending.
create table group_members (
  serial bigint not null,
  origin bigint not null,
  name text collate "C" not null,
  child bigint not null,
  wake_set text collate "C",
  is_pending bigint not null default 1,
  primary key (serial, origin)
);
create index group_members_by_name on group_members (serial, name, origin, child);
create index group_members_by_child on group_members (child);
create index group_members_awaited on group_members (serial, wake_set, is_pending, child) where wake_set is not null;

-- A question of `update_waits` has a `wait_key` and holds its own answer. It is withdrawn once it is no longer listed.
alter table questions add column wait_key text collate "C";
alter table questions add column expires_at bigint;
alter table questions add column is_withdrawn bigint not null default 0;
create unique index questions_by_key on questions (serial, wait_key) where wait_key is not null;
create index questions_listed on questions (serial, is_withdrawn, question);
drop index questions_open;
create index questions_open on questions (queue, question) where answered_at is null and is_withdrawn = 0;
