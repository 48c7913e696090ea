-- One statement for each kind of lock in storage/hints.py. `keys` is a JSON array of keys, each of which is an array.
-- Every statement sorts what it locks.
--
-- Limits and budgets may have no row, so their names are advisory locks. The empty name stands for all names of its kind.
-- It is taken first, in shared mode. A transaction with more than 64 names takes it exclusively instead of them, because
-- the server's lock table has room for 64 locks per connection by default.

-- name: lock_queue_settings
-- Serialize changes to queues, which read all of a queue's settings and write them back.
select pg_advisory_xact_lock(1413829459, 39);

-- name: lock_requeues
-- Serialize requeues, which discover the tasks of a family one after another.
select pg_advisory_xact_lock(1413829459, 9);

-- name: lock_claim_keys
-- Serialize claims that share an idempotency key, so that a duplicate on any node waits for the first one's
-- lease. The hash's seed includes the store's lock class.
select pg_advisory_xact_lock(hashtextextended(key, 6072340420451722 + 1413829459))
from (select k ->> 0 as key from json_array_elements(:keys::json) k order by 1) sorted;

-- name: lock_shared_rules
-- Keep the definitions of shared limits unchanged. A key is ["shared"], or ["exclusive"] to change them.
select case when :keys::jsonb @> '[["exclusive"]]' then pg_advisory_xact_lock(1413829459, 27)
  else pg_advisory_xact_lock_shared(1413829459, 27) end;

-- name: lock_shared_limits
-- Serialize the claims that may start a task on a shared resource. A key is [resource].
with wanted (name, is_exclusive) as (
  select '' collate "C", false
  union all select k ->> 0, true from json_array_elements(:keys::json) k)
select case when name = '' and names > 64 then pg_advisory_xact_lock(1413829459, 37)
  when name = '' or names > 64 then pg_advisory_xact_lock_shared(1413829459, 37)
  when is_exclusive then pg_advisory_xact_lock(hashtextextended(name, 1413829459::bigint << 8 | 37))
  else pg_advisory_xact_lock_shared(hashtextextended(name, 1413829459::bigint << 8 | 37)) end
from (select name, bool_or(is_exclusive) as is_exclusive, count(*) over () as names from wanted group by 1 order by 1) sorted;

-- name: lock_tasks
-- row: Scalar
-- Lock tasks by id and by serial, oldest first. For tasks that may end (`ending` is 1), also lock their
-- parents and dependents.
with named as materialized (
  select n.serial, n.parent, n.dependents, j.ends
  from unnest(:task_ids::text[], :ending::smallint[]) j (task_id, ends) join tasks n on n.task_id = j.task_id collate "C"
)
select t.serial as value from tasks t where t.serial = any (array(
  select serial from named
  union
  select j.value::bigint from json_array_elements_text(:serials::json) j (value)
  union
  select parent from named where ends = 1 and parent is not null
  union
  select d.dependent from named n join task_deps d on d.dependency = n.serial where n.ends = 1 and n.dependents > 0
)) order by t.serial for no key update of t;

-- name: lock_relatives
-- row: Scalar
-- Lock the tasks of `lock_tasks`, and in the same order:
--   * the unfinished descendants of `families`, and their dependents;
--   * transitively, the parents, predecessors and successors of `with_ancestors`.
with recursive named as materialized (
  select n.serial, n.parent, j.ends
  from unnest(:task_ids::text[], :ending::smallint[]) j (task_id, ends) join tasks n on n.task_id = j.task_id collate "C"
), family (serial, parent) as (
  select n.serial, n.parent from json_array_elements_text(:families::json) j (value) join tasks n on n.task_id = j.value
  union
  select t.serial, f.serial from family f join lateral (select serial, state from tasks where parent = f.serial offset 0) t on t.state < 3
), ending as (
  select serial, parent from family union all select serial, parent from named where ends = 1
), ancestors as (
  select serial, parent, requeued_from from tasks where task_id = any (array(select json_array_elements_text(:with_ancestors::json)))
  union select t.serial, t.parent, t.requeued_from from ancestors r join lateral (
    select serial, parent, requeued_from from tasks where serial in (r.parent, r.requeued_from)
    union all select serial, parent, requeued_from from tasks where requeued_from = r.serial offset 0) t on true
)
select t.serial as value from tasks t where t.serial = any (array(
  select serial from named
  union select j.value::bigint from json_array_elements_text(:serials::json) j (value)
  union select serial from family
  union select serial from ancestors
  union select parent from ending where parent is not null
  union select d.dependent from ending e join task_deps d on d.dependency = e.serial
)) order by t.serial for no key update of t;

-- name: lock_budget_flags
-- Lock a queue's `has_budgets`, without which costs are not charged. A key is [task id] to rely on the flag of the task's
-- queue, or [null, queue] to set it. Queues share 16 locks, because each sets its flag only once.
select case when is_shared then pg_advisory_xact_lock_shared(1413829459, slot) else pg_advisory_xact_lock(1413829459, slot) end
from (
  select (100 + coalesce((k ->> 1)::bigint, (select queue from tasks where task_id = k ->> 0)) % 16)::int as slot, k ->> 1 is null as is_shared
  from json_array_elements(:keys::json) k order by 1, 2) sorted;

-- name: lock_budget_names
-- A key is ["shared", name], ["exclusive", name] or ["task", id], which shares the totals of the task's queue and labels.
with keys as (select k ->> 0 as type, k ->> 1 as name from json_array_elements(:keys::json) k),
charged as (
  select t.serial, t.queue from keys k join lateral (select serial, queue from tasks where task_id = k.name limit 1) t on true
  where k.type = 'task'),
wanted (name, is_exclusive) as (
  select '' collate "C", false
  union all select name, type = 'exclusive' from keys where type <> 'task'
  union all select 'total ' || (select replace(q.name, '.landing', '') from queues q where q.queue = c.queue), false from charged c
  union all select 'total ' || unnest(array(select x.label from task_labels x where x.serial = c.serial)), false from charged c)
select case when name = '' and names > 64 then pg_advisory_xact_lock(1413829459, 35)
  when name = '' or names > 64 then pg_advisory_xact_lock_shared(1413829459, 35)
  when is_exclusive then pg_advisory_xact_lock(hashtextextended(name, 1413829459::bigint << 8 | 35))
  else pg_advisory_xact_lock_shared(hashtextextended(name, 1413829459::bigint << 8 | 35)) end
from (select name, bool_or(is_exclusive) as is_exclusive, count(*) over () as names from wanted group by 1 order by 1) sorted;

-- name: lock_budgets
-- A key is ["budget", id] or ["task", id], which stands for all budgets that cover the task.
with recursive keys as (select k ->> 0 as type, k ->> 1 as name from json_array_elements(:keys::json) k),
charged as (
  select t.serial, t.task_id, t.parent, t.queue, {budget_path(t.budget)} as path,
    (select q.name from queues q where q.queue = t.queue) as queue_name
  from keys k join lateral (select serial, task_id, parent, queue, budget from tasks where task_id = k.name limit 1) t on true
  where k.type = 'task'),
line (task_id, parent) as (
  select task_id, parent from charged
  union select t.task_id, t.parent from line l join lateral (select task_id, parent from tasks where serial = l.parent limit 1) t on true),
names (name) as (
  select task_id from line
  union all select unnest(array(select x.label from task_labels x where x.serial = c.serial)) from charged c
  union all select unnest(array[queue_name, substring(queue_name from '^(.*)\.landing$')]) from charged)
select from budgets b where b.budget = any (array(
  select name from keys where type = 'budget'
  union all select array_to_string(trim_array(path, generate_subscripts(path, 1) - 1), '/') from charged
  union all select n.budget from budgets n where n.name = any (array(select name from names))
)) order by b.budget for no key update of b;

-- name: lock_queue_usage
-- Lock the usage rows of a queue and its kinds. A key is [queue].
select from json_array_elements(:keys::json) k join limit_states s on s.queue = (k ->> 0)::bigint and s.resource = ''
order by s.queue, s.kind for no key update of s;

-- name: lock_groups
-- Lock task groups. A key is [queue, kind, effect class, priority, resources].
select from task_groups g where g.task_group = any (array(
  select (select n.task_group from task_groups n
    where n.lane = (select l.lane from lanes l where l.queue = (k ->> 0)::bigint and l.kind = k ->> 1 and l.effect = (k ->> 2)::smallint)
      and n.priority = (k ->> 3)::bigint and md5(n.uses) = md5(k ->> 4))
  from json_array_elements(:keys::json) k
)) order by g.lane, g.priority, g.uses for no key update of g;

-- name: lock_resource_usage
-- Lock the usage rows of resources. A key is [queue, resource].
select from json_array_elements(:keys::json) k join limit_states s on s.queue = (k ->> 0)::bigint and s.resource = k ->> 1 and s.kind = ''
order by s.queue, s.resource for no key update of s;

-- name: lock_permits
-- Serialize the steps that use a resource. A key is ["resource", name], ["permit", name] for the resources of a permit,
-- or ["task", id] for those in whose lines the task has a place. ["waiter", id] locks the latter in shared mode.
with keys as (select k ->> 0 as type, k ->> 1 as name from json_array_elements(:keys::json) k),
wanted (name, is_exclusive) as (
  select '' collate "C", false
  union all select name, true from keys where type = 'resource'
  union all select unnest(array(select p.resource from permits p where p.permit = k.name)), true from keys k where type = 'permit'
  union all select unnest(array(select w.resource from places w where w.serial = (select serial from tasks where task_id = k.name))),
    type = 'task' from keys k where type in ('task', 'waiter'))
select case when name = '' and names > 64 then pg_advisory_xact_lock(1413829459, 36)
  when name = '' or names > 64 then pg_advisory_xact_lock_shared(1413829459, 36)
  when is_exclusive then pg_advisory_xact_lock(hashtextextended(name, 1413829459::bigint << 8 | 36))
  else pg_advisory_xact_lock_shared(hashtextextended(name, 1413829459::bigint << 8 | 36)) end
from (select name, bool_or(is_exclusive) as is_exclusive, count(*) over () as names from wanted group by 1 order by 1) sorted;
