-- name: workflow_members
-- row: MemberRow
-- List up to `limit` tasks that are linked to `serials` (a JSON array), nearest first. D1 allows at most five
-- terms in a compound select.
with recursive found (serial) as (
  select value from json_each(:serials)
  union select u.serial from found f cross join tasks t on t.serial = f.serial
    cross join tasks u on u.serial in (t.parent, t.requeued_from)
  union select d.dependency from found f cross join task_deps d on d.dependent = f.serial
  union select d.dependent from found f cross join task_deps d on d.dependency = f.serial
  union select t.serial from found f cross join tasks t on t.parent = f.serial or t.requeued_from = f.serial
  limit :limit
)
select t.serial, t.task_id, t.queue, l.kind, t.state, t.wait_reason, t.parent, t.requeued_from,
  t.children + t.dependencies as links, t.attempts, t.labels, t.created_at, t.updated_at,
  (select sum(j.cost_usd) from jobs j where j.serial = t.serial) as cost_usd,
  (select count(*) - count(j.cost_usd) from jobs j where j.serial = t.serial) as unpriced,
  case when t.state = 1 then (select q.question_id from questions q where q.serial = t.serial and q.is_withdrawn = 0
    and (q.park is null or q.wait_key is not null) and q.answered_at is null order by q.question limit 1) end as question_id
from found f cross join tasks t on t.serial = f.serial cross join lanes l on l.lane = t.lane;

-- name: workflow_links
-- row: Link
-- List up to `limit` dependencies and inherited children of the tasks in `serials` (a JSON array).
select d.dependent as waiter, d.dependency as prerequisite, d.is_child
from json_each(:serials) j cross join task_deps d on d.dependent = j.value::bigint limit :limit;

-- name: workflow_remarks
-- row: RemarkRow
-- Get the question, cancellation reason or last error of each task in `serials` (a JSON array).
select t.serial, case when t.state = 2 and t.wait_reason = 2 then t.park_reason when t.state = 5 then t.cancel_reason
  when t.state = 4 then t.last_error
  when t.state = 1 then (select q.text from questions q where q.serial = t.serial and q.is_withdrawn = 0
    and (q.park is null or q.wait_key is not null) and q.answered_at is null order by q.question limit 1) end as text
from json_each(:serials) j cross join tasks t on t.serial = j.value::bigint;

-- name: transitions_of
-- row: TransitionRow
-- List the events of the tasks in `task_ids` (a JSON array) except heartbeats, among `searched` events in a range.
select task_id, at, type, worker, fencing_token,
  case when type = :released then data ->> 'waits_for' end as waits_for
from (select seq, task_id, at, type, worker, fencing_token, data from events where seq >= :first and seq < :until
      order by seq limit :searched) scanned
where type <> :heartbeat and task_id in (select value from json_each(:task_ids)) order by seq limit :limit;

-- name: lease_costs
-- row: LeaseCostRow
-- Add up the costs of a task's model jobs for each lease.
select fencing_token, sum(cost_usd) as cost_usd, count(*) - count(cost_usd) as unpriced
from jobs where serial = :serial group by fencing_token;

-- name: step_outlines
-- row: StepOutline
-- List up to `limit` steps of a task after a number, without outputs and internal steps.
select number, name, kind, is_inherited, recorded_at, duration_seconds, cost_usd,
  case when cost_usd is null and coalesce(input_tokens, output_tokens) is not null then 1 else 0 end as unpriced,
  substr(error, 1, 300) as error, substr(detail, 1, 30) as detail_start
from steps where serial = :serial and number > :after and kind <> 'internal' order by number limit :limit;

-- name: tasks_with_labels
-- row: Scalar
-- List the serials of up to `limit` tasks that have one of `labels` (a JSON array).
select serial as value from task_labels where label in texts(:labels) limit :limit;

-- name: possible_wholes
-- row: CandidateRow
-- List the tasks for which the task `serial`, which has the origin `label`, may have been delegated: those of its queue
-- that are running or wait for input, those that were added just before it, and those that ended just after its siblings.
select t.serial, t.task_id
from (
  select serial from (select serial from leases where queue = :queue limit :limit) held
  union select serial from (select serial from tasks where queue = :queue and state = 2 and wait_reason = 2 limit :limit) parked
  union select serial from (select serial from tasks where serial < :serial order by serial desc limit :limit) earlier
  union select serial from (
    select serial from results where result > (
      select max((select max(r.result) from results r where r.serial = x.serial))
      from (select serial from task_labels where label = :label limit :limit) x)
    order by result limit :limit) later
) c cross join tasks t on t.serial = c.serial
where t.attempts > 0;

-- name: newest_results
-- row: SaidResultRow
-- List the latest results of the tasks in `serials` (a JSON array), with the first `chars` of each output.
select r.serial, r.submitted_at, r.worker, r.ok, substr(r.output, 1, :chars::integer) as output, r.error
from (select result from results where serial in integers(:serials) order by result desc limit :limit) x
  cross join results r on r.result = x.result;

-- name: tasks_that_may_need_user
-- row: Scalar
-- List the serials of tasks that may need the user. Each of two sources gives up to `limit`: the tasks with an open question,
-- and the unresolved dead ones. Only those in the queues `teams`, or with one of
-- the `labels`, are listed. All lists are JSON arrays.
select serial as value from (
  select q.serial from questions q cross join tasks t on t.serial = q.serial
  where q.queue in integers(:queues) and q.answered_at is null and q.is_withdrawn = 0 and t.state < 3
    and (q.queue in integers(:teams) or exists (select 1 from task_labels x where x.serial = q.serial and x.label in texts(:labels)))
  order by q.question limit :limit) asking
union select serial from (
  select t.serial from (
    select d.serial from lanes a cross join tasks d on d.lane = a.lane and d.state = 4 where a.queue in integers(:teams)
    union select x.serial from lanes a cross join task_labels x on x.label in texts(:labels) and x.lane = a.lane and x.state = 4
    where a.queue in integers(:queues)
  ) f cross join tasks t on t.serial = f.serial
  where t.cancel_reason is null and not exists (select 1 from tasks r where r.requeued_from = t.serial and r.state <> 5)
  order by t.serial limit :limit) dead;
