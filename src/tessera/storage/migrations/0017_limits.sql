-- Concurrency and rate limits. A task lists the resources that it uses, each prefixed with a mode mark (see
-- queue/resources.py). Ready tasks with the same lane, priority and resources form a group, and claims scan groups,
-- not tasks.
alter table queues add column limited integer not null default 0; -- 1: its tasks use resources; 2: queue or kind limits
alter table tasks add column uses text; -- a JSON array of resources, or null

drop index tasks_ready_in_lane;
drop index tasks_ready_in_queue;
create index tasks_ready_in_lane on tasks (lane, priority desc, created_at, task_id)
  where state = 0 and due is null and uses is null;
create index tasks_ready_in_queue on tasks (queue, priority desc, created_at, task_id)
  where state = 0 and due is null and uses is null;
create index tasks_ready_in_group on tasks (lane, uses, priority, created_at, task_id)
  where state = 0 and due is null and uses is not null;

-- Claims consider a group only while `held` is null. It is '' if the group has no ready task, or the name of the
-- resource that blocks its next task. An operation that may unblock the group resets it to null, which is always
-- safe.
create table task_groups (
  task_group integer primary key,
  queue integer not null references queues,
  lane integer not null references lanes,
  priority integer not null,
  uses text not null,
  turn integer not null, -- when the group was last served; the least recent goes first
  held text,
  unique (lane, priority, uses)
) strict;
create index task_groups_open on task_groups (lane, priority desc, turn, task_group) where held is null;
create index task_groups_held on task_groups (queue, held, priority desc, turn) where held > '';

-- Configured limits for a queue (no kind or resource), a task kind or a resource. A name that ends in `*` applies to
-- each resource with that prefix.
create table limits (
  queue integer not null references queues,
  kind text not null,
  resource text not null,
  at_once integer,
  per_minute integer,
  primary key (queue, kind, resource)
) strict, without rowid;

-- The current usage of each resource: shared leases (`leased`), exclusive locks (`alone`), and leases on resources
-- nested under it (`inside`). A queue or kind has a row only if it is limited or paused, and its leases are counted
-- on demand.
create table limit_states (
  queue integer not null references queues,
  resource text not null,
  kind text not null,
  leased integer not null default 0,
  alone integer not null default 0,
  inside integer not null default 0,
  started text not null default '[]', -- starts in the last minute, if rate-limited: [[time, count], …]
  paused_until integer,
  reason text, -- why it is paused
  due integer, -- when a rate limit or pause next allows a start
  more integer not null default 0, -- 1: some groups that it blocked still need to be reopened
  primary key (queue, resource, kind)
) strict, without rowid;
create index limit_states_due on limit_states (queue, due) where due is not null;
create index limit_states_more on limit_states (queue, resource) where more = 1;
