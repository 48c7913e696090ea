-- The exclusive locks that ready tasks need. A task does not start before an earlier one that needs a conflicting lock.
create table lock_requests (
  task_id text not null,
  marked text not null, -- a resource with its mode mark, as in `tasks.uses`
  lane integer not null,
  rank text not null, -- sorts in claim order: priority, age, id
  primary key (task_id, marked)
) strict, without rowid;
create index lock_requests_in_order on lock_requests (lane, marked, rank);

-- A group that waits for a lock has `held` set to the resource's name, `*` and a mode mark, and is ordered by its
-- first task's rank.
alter table task_groups add column rank text;
-- A group that waits for a lock has `held` set to the resource's name, `*` and a mode mark, and is ordered by its
-- first task's rank.
create index task_groups_in_line on task_groups (queue, held, rank) where held > '' and rank is not null;

insert into lock_requests (task_id, marked, lane, rank)
select t.task_id, u.value, t.lane, printf('%04d%020d%s', 1000 - t.priority, t.created_at, t.task_id)
from tasks t cross join json_each(t.uses) u
where t.state = 0 and t.due is null and t.uses is not null and json_valid(t.uses) and substr(u.value, 1, 1) <> '+';

-- 3: the queue has had a task with an exclusive lock.
update queues set limited = 3 where queue in (select queue from tasks where instr(uses, '["!') = 1);

-- A task that uses `a/b` now also marks `a`, so that an exclusive lock on `a` conflicts with it.
create table remarked (old text primary key, new text not null) strict, without rowid;
insert into remarked (old, new)
with recursive old (uses) as (
  select distinct uses from tasks where uses like '%"+%/%' and json_valid(uses)
), parent (uses, name, rest) as (
  select o.uses, substr(u.value, 2, 1), substr(u.value, 3)
  from old o cross join json_each(o.uses) u where substr(u.value, 1, 1) = '+'
  union all
  select uses, name || substr(rest, 1, 1 + coalesce(nullif(instr(substr(rest, 2), '/'), 0) - 1, length(rest))),
    substr(rest, 2 + coalesce(nullif(instr(substr(rest, 2), '/'), 0) - 1, length(rest)))
  from parent where rest <> ''
), marks (uses, marked) as (
  select uses, '/' || coalesce(nullif(rtrim(name, '/'), ''), name) from parent where rest like '/%'
  union
  select o.uses, u.value from old o cross join json_each(o.uses) u
)
select uses, json_group_array(marked order by marked) from marks group by uses;

update tasks set uses = r.new from remarked r where r.old = tasks.uses and r.new <> r.old;
update task_groups set uses = r.new from remarked r where r.old = task_groups.uses and r.new <> r.old;
drop table remarked;

insert into limit_states (queue, resource, kind, inside)
select t.queue, substr(u.value, 2), '', count(*)
from leases h cross join tasks t on t.serial = h.serial cross join json_each(t.uses) u
where json_valid(t.uses) and substr(u.value, 1, 1) = '/' group by t.queue, u.value
on conflict (queue, resource, kind) do update set inside = excluded.inside;

update task_groups set held = null where held > '' and queue in (select queue from queues where limited = 3);
