-- name: save_task
-- rows: as arrays
-- Update tasks, each only if it is unchanged since it was read.
update tasks set state = :state, due = :due, not_before = :not_before, fencing_token = :fencing_token,
  attempts = :attempts, failures = :failures, parks = :parks, children = :children,
  pending_children = :pending_children, pending_deps = :pending_deps, wait_reason = :wait_reason,
  park_reason = :park_reason, parked_by = :parked_by, last_error = :last_error, cancel_reason = :cancel_reason,
  lapse = :lapse, app_attempts = :app_attempts, updated_at = :updated_at, revision = :revision
from given_rows j where tasks.serial = :serial and tasks.revision = :revision - 1;

-- name: insert_task
-- rows: as arrays
-- Insert ready or waiting tasks, numbered in the order given. Their fencing tokens start above the store's
-- epoch.
-- The serial is automatic, unless the newest task was erased.
insert into tasks (serial, task_id, queue, lane, state, {TaskFacts}, created_at, updated_at, due, not_before, parent, depth,
                   dependencies, pending_deps, wait_reason, requeued_from, requirement, cancel_at, uses,
                   budget, labels, fencing_token)
select (select value + 1 + j.key from meta where name = 'last_serial' and value >= coalesce((select max(serial) from tasks), 0)),
  :task_id, :queue, l.lane, :state, {:TaskFacts}, :now, :now, :due, :not_before, :parent, :depth,
  :dependencies, :pending_deps, :wait_reason, :requeued_from, :requirement, :cancel_at, :uses, :budget, :labels,
  coalesce((select value from meta where name = 'epoch'), 0)
from given_rows j cross join lanes l on l.queue = :queue and l.kind = :kind and l.effect = :effect
order by j.key;

-- name: mark_dependencies
-- rows: as arrays
-- Increase the dependent counts of the new tasks' dependencies.
update tasks set dependents = dependents + d.times, revision = revision + d.times
from (select i.value as task_id, count(*) as times from given_rows j cross join json_each(:dependencies) i
      group by i.value) d
where tasks.task_id = d.task_id;

-- name: insert_lease
-- rows: as arrays
-- Insert leases from task rows.
insert into leases (serial, queue, fencing_token, worker, key_id, claim_key, claimed_at, expires_at, hard_expires_at)
select :serial, :queue, :fencing_token, :worker, :key_id, :claim_key, :claimed_at, :expires_at, :hard_expires_at
from given_rows j;

-- name: end_lease
-- rows: as arrays
-- Delete leases, each only if it has not been extended since it was read.
delete from leases where (serial, fencing_token, expires_at) in (
  select :serial, :fencing_token, :expires_at from given_rows j);

-- name: extend_lease
-- rows: as arrays
-- Extend leases whose fencing tokens still match.
update leases set expires_at = :expires_at
from given_rows j where leases.serial = :serial and leases.fencing_token = :fencing_token;

-- name: insert_result
-- rows: as arrays
-- Insert results, numbered in the order given and above the store's epoch.
insert into results (result, idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at,
                     state)
select 1 + j.key + max(coalesce((select max(result) from results), 0),
                       coalesce((select value from meta where name = 'epoch'), 0),
                       coalesce((select value from meta where name = 'last_result'), 0)),
  :idempotency_key, :serial, :fencing_token, :worker, :ok, :output, :error, :sha256, :submitted_at, :state
from given_rows j order by j.key;

-- name: append_event
-- rows: as arrays
-- Append events, with timestamps no earlier than the last event's.
insert into events (at, type, queue, task_id, worker, fencing_token, key_id, data)
select max(:at, coalesce((select at from events order by seq desc limit 1), 0)), :type, :queue, :task_id, :worker,
  :fencing_token, :key_id, :data
from given_rows j order by j.key;

-- name: next_ready
-- row: ReadyRow
-- The next ready tasks of a queue. A brief is included unless it could make the result too large.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at, b.sha256,
  case when (octet_length(b.brief) + coalesce(octet_length(b.layout), 0)) * :limit <= 4194304 then b.brief end as brief,
  b.traceparent, case when octet_length(b.layout) * :limit <= 4194304 then b.layout end as layout
from tasks t cross join lanes l on l.lane = t.lane left join briefs b on b.serial = t.serial
where t.queue = :queue and t.state = 0 and t.due is null and t.uses is null
order by t.priority desc, t.created_at, t.task_id limit :limit;

-- name: next_ready_in_lanes
-- row: ReadyRow
-- The next ready tasks of the given lanes: the first of each lane, merged in claim order.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at, b.sha256,
  case when (octet_length(b.brief) + coalesce(octet_length(b.layout), 0)) * :limit <= 4194304 then b.brief end as brief,
  b.traceparent, case when octet_length(b.layout) * :limit <= 4194304 then b.layout end as layout
from json_each(:lanes) j
  cross join tasks t on t.serial in (
    select serial from tasks where lane = j.value and state = 0 and due is null and uses is null
    order by priority desc, created_at, task_id limit :limit)
  cross join lanes l on l.lane = t.lane left join briefs b on b.serial = t.serial
order by t.priority desc, t.created_at, t.task_id limit :limit;
