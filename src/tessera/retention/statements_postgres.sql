-- name: ended_tasks
-- row: EndedTask
-- A page of a queue's finished tasks, oldest first. Each lane contributes at most one page of candidates.
select t.serial, t.revision, t.task_id, t.queue, t.lane, t.state, t.fencing_token, t.created_at, t.updated_at,
  t.parent,
  t.children, t.dependencies, t.dependents, 0::bigint as generation
from (
  select i.serial from lanes a join unnest(array[3, 4, 5]) s (state) on true
    join lateral (
      select serial from tasks where lane = a.lane and state = s.state and serial > :after
      order by serial limit :limit) i on true
  where a.queue = :queue order by i.serial limit :limit) p
  join tasks t on t.serial = p.serial
order by t.serial;

-- name: still_waiting
-- row: WaiterRow
-- The parents and dependents of the given tasks (a JSON array of serials) that are unfinished, or failed and
-- not requeued.
select w.serial, t.queue, t.state, (t.cancel_reason is not null)::int as is_dismissed,
  max(t.updated_at) as updated_at
from (
  select c.serial, c.parent as waiter from json_array_elements_text(cast(:serials as json)) j (value)
    join tasks c on c.serial = j.value::bigint
  union all
  select d.dependency, d.dependent from json_array_elements_text(cast(:serials as json)) j (value)
    join task_deps d on d.dependency = j.value::bigint
) w join lateral (select * from tasks where serial = w.waiter offset 0) t on true
where t.state <> 3
  and not exists (select 1 from tasks r where r.requeued_from = t.serial and r.requeued_from is not null and r.state <> 5 offset 0)
group by 1, 2, 3, 4;

-- name: neighbours_of_removed
-- row: Neighbour
-- The surviving relatives of the given tasks (a JSON array of serials), and how many links each loses.
select n.serial, sum(n.children)::bigint as children, sum(n.dependencies)::bigint as dependencies,
  sum(n.dependents) as dependents,
  max(n.is_orphaned) as is_orphaned,
  (select count(*) from tasks t where t.serial = n.serial and (t.state > 3 or t.requeued_from is not null)) as may_rerun
from (
  select t.parent as serial, 1 as children, 0 as dependencies, 0 as dependents, 0 as is_orphaned
  from json_array_elements_text(cast(:serials as json)) j (value) join tasks t on t.serial = j.value::bigint
    where t.parent is not null
  union all
  select d.dependent, d.is_child, 1 - d.is_child, 0, 0
  from json_array_elements_text(cast(:serials as json)) j (value) join task_deps d
    on d.dependency = j.value::bigint
  union all
  select d.dependency, 0, 0, 1, 0 from json_array_elements_text(cast(:serials as json)) j (value)
    join task_deps d on d.dependent = j.value::bigint
  union all
  select t.serial, 0, 0, 0, 1 from json_array_elements_text(cast(:serials as json)) j (value) join tasks t
    on t.requeued_from = j.value::bigint
) n where n.serial <> all (array(select json_array_elements_text(cast(:serials
  as json))::bigint)) group by n.serial order by n.serial;

-- name: remove_task
-- rows: as arrays
-- Delete a task, unless it has changed since it was read.
with changed as (
  delete from tasks t using unnest(:serial::bigint[], :revision::bigint[]) v (serial, revision)
  where t.serial = v.serial and t.revision = v.revision returning 1)
select 1 / (count(*) = cardinality(:serial::bigint[]))::int as all_of_them from changed;

-- name: keep_removed_task
-- rows: as arrays
-- Insert a leaf for a removed task's result or final state. The id and hash are given in hex.
with changed as (
  insert into removed_tasks (leaf, task, lane, fencing_token, state, at, sha256, removed_on, has_own_key)
  select leaf, decode(task, 'hex'), lane, fencing_token, state, at, decode(sha256, 'hex'), removed_on, has_own_key
  from unnest(:leaf::bigint[], :task::text[], :lane::bigint[], :fencing_token::bigint[], :state::smallint[],
    :at::bigint[], :sha256::text[], :removed_on::bigint[], :has_own_key::smallint[])
    v (leaf, task, lane, fencing_token, state, at, sha256, removed_on, has_own_key)
  returning 1)
select 1 / (count(*) = cardinality(:leaf::bigint[]))::int as all_of_them from changed;

-- name: keep_removed_key
-- rows: as arrays
-- Insert the hashed idempotency key of a removed task's result, given in hex.
with changed as (
  insert into removed_keys (key, leaf) select decode(key, 'hex'), leaf
  from unnest(:key::text[], :leaf::bigint[]) v (key, leaf) returning 1)
select 1 / (count(*) = cardinality(:leaf::bigint[]))::int as all_of_them from changed;

-- name: count_ended_tasks
-- row: ExpiredCount
-- The number of a queue's tasks that finished up to :until, and the earliest finish time.
select count(*) as number, min(t.updated_at) as oldest_at
from lanes a join unnest(array[3, 4, 5]) s (state) on true join tasks t on t.lane = a.lane and t.state = s.state
where a.queue = :queue and t.updated_at <= :until;

-- name: count_old_outputs
-- row: ExpiredCount
-- The number of outputs of a queue's tasks that finished up to :until, and the earliest submit time.
select count(*) as number, min(r.submitted_at) as oldest_at
from lanes a join unnest(array[3, 4, 5]) s (state) on true join tasks t on t.lane = a.lane and t.state = s.state
  join results r on r.serial = t.serial and r.output <> ''
where a.queue = :queue and t.updated_at <= :until;

-- name: tasks_with_transcripts
-- row: Scalar
-- The given tasks (a JSON array of serials) that have a transcript, oldest first.
select j.value::bigint as value from json_array_elements_text(cast(:serials as json)) j (value)
  join lateral (select 1 from transcripts b where b.serial = j.value::bigint limit 1) x on true
order by 1;

-- name: count_old_transcripts
-- row: ExpiredCount
-- The number of a queue's tasks that have a transcript and finished up to :until, and the earliest finish time.
select count(*) as number, min(t.updated_at) as oldest_at
from lanes a join unnest(array[3, 4, 5]) s (state) on true join tasks t on t.lane = a.lane and t.state = s.state
  join lateral (select 1 from transcripts b where b.serial = t.serial limit 1) x on true
where a.queue = :queue and t.updated_at <= :until;

-- name: remove_budgets
-- Delete the budgets that only the given tasks (a JSON array of serials) count against. `rtrim` shortens a path by one id.
delete from budgets where budget = any (array(
    with recursive removed as (
      select task_id, budget from tasks where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))),
    paths (budget) as (
      select budget from removed
      union select {parent_budget(budget)} from paths where {is_nested_budget(budget)})
    select budget from paths
    union all select n.budget from removed r join budgets n on n.name = r.task_id and n.scope in ('task', 'family')))
  and not exists (select 1 from tasks o where o.budget >= budgets.budget and o.budget < {after_nested_budgets(budgets.budget)}
    and o.serial <> all (array(select json_array_elements_text(cast(:serials as json))::bigint)));

-- name: cleanup_markers
-- row: Text
-- The output of the step that names the original task, for each of the given clean-up tasks (a JSON array of serials).
select s.output as value from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select output from steps where serial = j.value and key = 'cancelled' offset 0) s on true;
