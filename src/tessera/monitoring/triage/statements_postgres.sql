-- name: tasks_with_prefix
-- row: TaskRow
-- Tasks whose id starts with a prefix, in id order, after the task with serial `after`. Filters as in `latest_tasks_of`.
-- Every character of an id sorts before `~`.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from tasks t join lanes l on l.lane = t.lane left join leases h on h.serial = t.serial
where t.task_id >= greatest(cast(:prefix as text) collate "C", (select task_id from tasks where serial = :after))
  and t.task_id < cast(:prefix as text) || '~' and t.serial <> :after
  and t.state = any (array(select json_array_elements_text(cast(:states as json))::bigint))
  and (cast(:kind as text) is null or l.kind = :kind) and (cast(:effect as bigint) is null or l.effect = :effect)
  and (cast(:queues as text) is null
       or l.queue = any (array(select json_array_elements_text(cast(:queues as json))::bigint)))
order by t.task_id limit :limit;

-- name: latest_job_costs
-- row: JobCost
-- The newest model jobs in a period, with their costs and workers. Null `queues` matches all.
select j.job, j.model, j.usage, j.cost_usd, j.created_at, q.name as queue, coalesce(j.worker, h.worker, (
    select r.worker from results r where r.serial = j.serial and r.fencing_token = j.fencing_token limit 1)) as worker,
  t.labels
from jobs j join lateral (select queue, labels from tasks where serial = j.serial limit 1) t on true
  join queues q on q.queue = t.queue
  left join leases h on h.serial = j.serial and h.fencing_token = j.fencing_token
where j.created_at >= :since and j.created_at < :until
  and (cast(:queues as text) is null or t.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
order by j.created_at desc, j.job desc limit :limit;

-- name: latest_dead
-- row: DeadTask
-- The newest dead tasks before a serial, in the queues of a JSON array. Null `queues` matches all.
select t.serial, t.task_id, t.queue, t.updated_at, t.last_error, t.cancel_reason,
  coalesce(t.requeued_from,
    (select r.serial from tasks r where r.requeued_from = t.serial and r.requeued_from is not null limit 1)) as related
from (
  select i.serial from lanes a join lateral (
      select serial from tasks where lane = a.lane and state = 4 and serial < :before
      order by serial desc limit :limit) i on true
  where cast(:queues as text) is null or a.queue in (select json_array_elements_text(cast(:queues as json))::bigint)
  order by i.serial desc limit :limit) p
  join tasks t on t.serial = p.serial
order by t.serial desc;

-- name: handled_tasks
-- row: HandledTasks
-- Count the dead or cancelled tasks that were dismissed or belong to a lineage, among the newest of each lane and
-- state. A null filter matches all. A task has its own row if only its whole lineage shows whether it was replaced.
select name, state, is_replaced, is_dismissed,
  case when is_replaced = 0 and coalesce(requeued_from, next_state) is not null then serial end as undecided,
  count(*) as number
from (
  select q.name, t.serial, t.state, t.requeued_from, r.state as next_state,
    case when r.state <> 5 or r.state = t.state then 1 else 0 end as is_replaced,
    case when t.state = 4 and t.cancel_reason is not null then 1 else 0 end as is_dismissed
  from lanes a join queues q on q.queue = a.queue join json_array_elements_text(:states::json) s (value) on true
    join lateral (
      select serial, state, cancel_reason, requeued_from from tasks where lane = a.lane and state = s.value::bigint
      order by serial desc limit :limit) t on true
    left join lateral (select state from tasks where requeued_from = t.serial limit 1) r on true
  where s.value::bigint in (4, 5)
    and (:kind::text is null or a.kind = :kind) and (:effect::bigint is null or a.effect = :effect)
    and (:queues::text is null or a.queue in (select value::bigint from json_array_elements_text(:queues::json)))
    and (:label::text is null or exists (select 1 from task_labels x where x.serial = t.serial and x.label = :label))) f
where is_dismissed = 1 or coalesce(requeued_from, next_state) is not null
group by 1, 2, 3, 4, 5;

-- name: workflow_usage
-- row: ModelUsage
-- Add up the model jobs of a task, its requeues and their descendants, by model and queue.
with recursive found (serial) as (
  select :serial::bigint
  union select n.serial from found f join lateral (
    select serial from tasks where parent = f.serial union all select serial from tasks where requeued_from = f.serial
  ) n on true
)
select j.model, t.queue, coalesce(sum(j.cost_usd), 0) as cost_usd,
  '[' || string_agg(j.usage, ',') || ']' as usages, count(*) - count(j.cost_usd) as unpriced
from found f join lateral (select * from jobs where serial = f.serial offset 0) j on true
  join lateral (select queue from tasks where serial = f.serial offset 0) t on true
group by j.model, t.queue order by j.model;

-- name: run_costs
-- row: RunCost
-- For each task in the JSON array `serials`, add up the model jobs of the task, its requeues and their descendants.
with recursive found (origin, serial) as (
  select j.value::bigint, j.value::bigint from json_array_elements_text(cast(:serials as json)) j (value)
  union select f.origin, n.serial from found f join lateral (
    select serial from tasks where parent = f.serial union all select serial from tasks where requeued_from = f.serial
  ) n on true
)
select f.origin, coalesce(sum(j.cost_usd), 0) as cost_usd, count(*) - count(j.cost_usd) as unpriced
from found f join lateral (select cost_usd from jobs where serial = f.serial offset 0) j on true
  join lateral (select * from tasks where serial = f.serial offset 0) t on true
where (cast(:queues as text) is null or t.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
group by f.origin;

-- name: costliest_runs
-- row: RunCost
-- Add up the newest `jobs` model jobs of a period by run. A run is named by the oldest task in `queues` among the
-- ancestors and predecessors of a job's task.
with recursive spent (serial, cost_usd, unpriced) as (
  select serial, sum(cost_usd), count(*) - count(cost_usd) from (
    select j.serial, j.cost_usd from jobs j join lateral (select * from tasks where serial = j.serial offset 0) t on true
    where j.created_at >= :since and j.created_at < :until
      and (cast(:queues as text) is null or t.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
    order by j.created_at desc, j.job desc limit :jobs) newest
  group by serial
), line (spender, serial, cost_usd, unpriced) as (
  select serial, serial, cost_usd, unpriced from spent
  union all select l.spender, u.serial, l.cost_usd, l.unpriced
  from line l join lateral (select * from tasks where serial = l.serial offset 0) t on true
    join lateral (select * from tasks where serial = coalesce(t.requeued_from, t.parent) offset 0) u on true
  where (cast(:queues as text) is null or u.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
)
select origin, coalesce(sum(cost_usd), 0) as cost_usd, cast(sum(unpriced) as bigint) as unpriced
from (select min(serial) as origin, cost_usd, unpriced from line group by spender, cost_usd, unpriced) runs
group by origin order by 2 desc, 3 desc, 1 limit :limit;

-- name: failure_outputs
-- row: TextOfTask
-- The start of the output that came with the last error of each task in the JSON array `serials`.
select r.serial, convert_to(substr(r.output, 1, 100), 'UTF8') as text
from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select last_error from tasks where serial = j.value offset 0) t on true
  join lateral (select * from results where serial = j.value order by result + 0 desc limit 1) r on true
where r.error = t.last_error and substr(r.output, 1, 1) = '{';

-- name: unfinished_in_workflow
-- row: WorkflowMember
-- List the unfinished tasks among a task, its requeues and their descendants, oldest first.
with recursive found (serial) as (
  select :serial::bigint
  union select n.serial from found f join lateral (
    select serial from tasks where parent = f.serial union all select serial from tasks where requeued_from = f.serial
  ) n on true
)
select t.serial, (select min(w.resource) from places w where w.serial = t.serial and w.is_waiting = 1 and w.due_at > :overdue) as resource
from found f join lateral (select serial, state, queue from tasks where serial = f.serial offset 0) t on true
where t.state < 3 and t.serial > :after
  and (cast(:queues as text) is null or t.queue in (select json_array_elements_text(cast(:queues as json))::bigint))
order by t.serial limit :limit;
