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

-- name: family_to_keep
-- row: Scalar
-- The number of a task's descendants that have not expired. :cutoffs is a JSON array of [queue, time up to
-- which its tasks have expired].
with recursive family (serial, generation) as (
  select serial, 1 from tasks where parent = :serial
  union all select t.serial, f.generation + 1 from family f join tasks t on t.parent = f.serial
)
select count(*) as value from family f join tasks t on t.serial = f.serial
where not exists (select 1 from json_array_elements(cast(:cutoffs as json)) c (value)
                  where (c.value ->> 0)::bigint = t.queue and (c.value ->> 1)::bigint >= t.updated_at);

-- name: tasks_referenced
-- row: Scalar
-- The given finished tasks (a JSON array of serials) that cannot be removed yet: they have an open alert,
-- back a workspace claim, hold a unique key, or have the highest task or result number, from which the next
-- is derived.
select c.serial as value from json_array_elements_text(cast(:serials as json)) j (value)
  join claims c on c.serial = j.value::bigint
union select u.serial from json_array_elements_text(cast(:serials as json)) j (value)
  join unique_keys u on u.serial = j.value::bigint
  join tasks t on t.serial = u.serial and t.updated_at + u.after_end > :now
union select m.serial from alerts a join alert_tasks m on m.alert_id = a.alert_id
  where a.closed_at is null and m.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
union select max(serial) from tasks
union select serial from results where result = (select max(result) from results);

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

-- name: results_to_remove
-- row: KeptResult
-- The results of the given tasks (a JSON array of serials), oldest first, without their outputs.
select r.result, r.serial, r.idempotency_key, r.fencing_token, r.state, r.sha256, r.submitted_at,
  case when r.output = '' then 1 else 0 end as is_empty
from json_array_elements_text(cast(:serials as json)) j (value) join results r on r.serial = j.value::bigint
  order by r.result;

-- name: belongings_of_tasks
-- row: TaskRowCounts
-- The number of rows in each table that belong to the given tasks (a JSON array of serials).
select (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join briefs b
  on b.serial = j.value::bigint) as briefs,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join results b
    on b.serial = j.value::bigint) as results,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join task_inputs b
    on b.serial = j.value::bigint) as task_inputs,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join park_schemas b
    on b.serial = j.value::bigint) as park_schemas,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join jobs b
    on b.serial = j.value::bigint) as jobs,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join notes b
    on b.serial = j.value::bigint) as notes,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join questions b
    on b.serial = j.value::bigint) as questions,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join progress b
    on b.serial = j.value::bigint) as progress,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join alert_tasks b
    on b.serial = j.value::bigint) as alert_tasks,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join unique_keys b
    on b.serial = j.value::bigint) as unique_keys,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join task_edits b
    on b.serial = j.value::bigint) as task_edits,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join task_keys b
    on b.serial = j.value::bigint) as task_keys,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join missing_inputs b
    on b.serial = j.value::bigint) as missing_inputs,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value)
    join lateral (select 1 from transcripts b where b.serial = j.value::bigint limit 1) x on true) as transcripts,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join steps b
    on b.serial = j.value::bigint and b.number = 1) as steps,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join step_blobs b
    on b.serial = j.value::bigint) as step_blobs,
  (select count(*) from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join task_waits b on b.serial = j.value) as task_waits,
  (select count(*) from group_members b where b.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
   or b.child = any (array(select json_array_elements_text(cast(:serials as json))::bigint))) as group_members,
  (select count(*) from task_messages b
   where b.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))) as task_messages,
  (select count(*) from task_labels b
   where b.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))) as task_labels,
  (select count(coalesce(b.budget, (select n.budget from budgets n where n.name = b.task_id limit 1))) from tasks b
   where b.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))) as budgets,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join task_deps b
    on b.dependency = j.value::bigint) as dependents,
  (select count(*) from json_array_elements_text(cast(:serials as json)) j (value) join task_deps b
    on b.dependent = j.value::bigint
   where b.dependency <> all (array(select json_array_elements_text(cast(:serials as json))::bigint)))
     as dependencies;

-- name: remove_briefs
-- Delete the briefs of the given tasks (a JSON array of serials).
delete from briefs where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_results
-- Delete the results of the given tasks (a JSON array of serials).
delete from results where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_task_inputs
-- Delete the inputs of the given tasks (a JSON array of serials).
delete from task_inputs where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_park_schemas
-- Delete the park schemas of the given tasks (a JSON array of serials).
delete from park_schemas where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_jobs
-- Delete the model jobs of the given tasks (a JSON array of serials).
delete from jobs where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_notes
-- Delete the notes of the given tasks (a JSON array of serials).
delete from notes where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_questions
-- Delete the questions of the given tasks (a JSON array of serials).
delete from questions where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_progress
-- Delete the progress and checkpoints of the given tasks (a JSON array of serials).
delete from progress where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_alert_tasks
-- Delete the alert links of the given tasks (a JSON array of serials).
delete from alert_tasks where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_unique_keys
-- Release the unique keys held by the given tasks (a JSON array of serials).
delete from unique_keys where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_task_edits
-- Delete the edits of the given tasks (a JSON array of serials).
delete from task_edits where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_task_labels
-- Delete the given tasks (a JSON array of serials) from the index of labels.
delete from task_labels where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_task_keys
-- Delete the unique keys that the given tasks (a JSON array of serials) were enqueued with.
delete from task_keys where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_missing_inputs
-- Delete the missing-input markers of the given tasks (a JSON array of serials).
delete from missing_inputs where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: step_counts
-- row: StepCount
-- The number of steps of each of the given tasks (a JSON array of serials).
select j.value::bigint as serial, coalesce((select max(number) from steps s where s.serial = j.value::bigint), 0) as steps
from json_array_elements_text(cast(:serials as json)) j (value);

-- name: remove_steps
-- Delete the steps of the given tasks (a JSON array of serials).
delete from steps where serial
    = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_step_blobs
-- Delete the step blobs of the given tasks (a JSON array of serials), but not their chunks.
delete from step_blobs where serial
    = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: uploads_of_removed
-- row: Text
-- The uploads that hold the blobs used by the steps of the given tasks (a JSON array of serials) and of no other task.
select distinct b.upload as value from json_array_elements_text(cast(:serials as json)) j (value)
  join step_blobs b on b.serial = j.value::bigint
where b.is_used = 1 and b.upload is not null and not exists (
  select 1 from step_blobs o where o.upload = b.upload and not (o.serial
    = any (array(select json_array_elements_text(cast(:serials as json))::bigint))))
order by 1;

-- name: remove_dependents
-- Delete other tasks' dependencies on the given tasks (a JSON array of serials).
delete from task_deps where dependency = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_dependencies
-- Delete the dependencies of the given tasks (a JSON array of serials).
delete from task_deps where dependent = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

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

-- name: date_removed_task
-- Update the removal day of a task whose outputs were removed earlier.
update removed_tasks set removed_on = :day where task = decode(:task, 'hex');

-- name: costs_to_keep
-- row: CostRow
-- The cost of the given tasks' model jobs (a JSON array of serials), by day, queue, worker, model and labels.
select j.created_at / 86400000000 as day, t.queue, coalesce(j.worker,
    (select r.worker from results r where r.serial = j.serial and r.fencing_token = j.fencing_token limit 1), '')
      as worker,
  j.model, count(*) as jobs, sum(case when j.cost_usd is null then 1 else 0 end) as unpriced,
  coalesce(sum(j.cost_usd), 0.0) as cost_usd, coalesce(t.labels, '') as labels
from json_array_elements_text(cast(:serials as json)) s (value) join jobs j on j.serial = s.value::bigint
  join tasks t on t.serial = j.serial
group by 1, 2, 3, 4, 8 order by 1, 2, 3, 4, 8;

-- name: empty_results
-- Clear the outputs and errors of the given results (a JSON array of numbers). A real output is never empty.
update results set output = '', error = null where result = any
  (array(select json_array_elements_text(cast(:results as json))::bigint));

-- name: remove_events
-- Delete the given events (a JSON array of sequence numbers).
delete from events where seq = any (array(select json_array_elements_text(cast(:seqs as json))::bigint));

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

-- name: remove_transcripts
-- Delete the transcripts of the given tasks (a JSON array of serials).
delete from transcripts where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: count_old_transcripts
-- row: ExpiredCount
-- The number of a queue's tasks that have a transcript and finished up to :until, and the earliest finish time.
select count(*) as number, min(t.updated_at) as oldest_at
from lanes a join unnest(array[3, 4, 5]) s (state) on true join tasks t on t.lane = a.lane and t.state = s.state
  join lateral (select 1 from transcripts b where b.serial = t.serial limit 1) x on true
where a.queue = :queue and t.updated_at <= :until;

-- name: remove_task_waits
-- Delete the suspension records of the given tasks (a JSON array of serials).
delete from task_waits where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_group_members
-- Delete the group memberships in which the given tasks (a JSON array of serials) are parents or children.
delete from group_members where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
  or child = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_task_messages
-- Delete the messages of the given tasks (a JSON array of serials).
delete from task_messages where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint));

-- name: remove_budgets
-- Delete the budgets that only the given tasks (a JSON array of serials) count against. `rtrim` shortens a path by one id.
delete from budgets where budget = any (array(
    with recursive removed as (
      select task_id, budget from tasks where serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))),
    paths (budget) as (
      select budget from removed
      union select rtrim(rtrim(budget, replace(budget, '/', '')), '/') from paths where budget like '%/%')
    select budget from paths
    union all select n.budget from removed r join budgets n on n.name = r.task_id and n.scope in ('task', 'family')))
  and not exists (select 1 from tasks o where o.budget >= budgets.budget and o.budget < budgets.budget || '0'
    and o.serial <> all (array(select json_array_elements_text(cast(:serials as json))::bigint)));

-- name: cleanup_markers
-- row: Text
-- The output of the step that names the original task, for each of the given clean-up tasks (a JSON array of serials).
select s.output as value from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select output from steps where serial = j.value and key = 'cancelled' offset 0) s on true;

-- name: with_remains
-- row: Text
-- The given tasks (a JSON array of ids) that have a dead end, an event with text, or an owner.
select key as value from record_heads where store = :tombstones and key = any (array(select json_array_elements_text(cast(:task_ids as json))))
union select task_id from events where ((type = 52 and data is not null) or data like '{"from_step":%')
  and task_id = any (array(select json_array_elements_text(cast(:task_ids as json))))
union select task_id from removed_owners where task_id = any (array(select json_array_elements_text(cast(:task_ids as json))));

-- name: labels_and_ancestors
-- row: Owner
-- The labels and ancestors of the given tasks (a JSON array of ids), in the format of owners.py.
with recursive chain (task_id, serial, is_ancestor) as (
  select task_id, serial, 0 from tasks where task_id = any (array(select json_array_elements_text(cast(:task_ids as json))))
  union all
  select c.task_id, (select t.parent from tasks t where t.serial = c.serial), 1 from chain c where c.serial is not null
)
select c.task_id, 'label ' || l.label as owner from chain c cross join task_labels l on l.serial = c.serial where c.is_ancestor = 0
union all
select c.task_id, 'ancestor ' || t.task_id from chain c cross join tasks t on t.serial = c.serial where c.is_ancestor = 1;

-- name: owners_of
-- row: Owner
-- The owners of the given removed tasks (a JSON array of ids).
select task_id, owner from removed_owners where task_id = any (array(select json_array_elements_text(cast(:task_ids as json)))) order by task_id, owner;

-- name: expire_unused_step_blobs
-- Expire the uploads of the given tasks (a JSON array of serials) that no step refers to.
update uploads set expires_at = :now where upload in (
  select b.upload from step_blobs b where b.is_used = 0 and b.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint)));
