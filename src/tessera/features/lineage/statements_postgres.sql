-- name: prerequisites_of
-- row: Link
-- List the children and dependencies of the tasks in `serials` (a JSON array), oldest first.
select t.parent as waiter, t.serial as prerequisite, 1::bigint as is_child
from json_array_elements_text(cast(:serials as json)) j (value)
  join tasks t on t.parent = j.value::bigint
union all
select d.dependent, d.dependency, d.is_child from json_array_elements_text(cast(:serials as json)) j (value)
  join task_deps d on d.dependent = j.value::bigint
order by 2, 1;

-- name: with_missing_inputs
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that lost a child or dependency to retention.
select m.serial as value from json_array_elements_text(cast(:serials as json)) j (value)
  join missing_inputs m on m.serial = j.value::bigint;

-- name: with_removed_output
-- row: Scalar
-- List the tasks in `serials` (a JSON array) whose successful output was removed by retention.
select r.serial as value from results r
where r.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint)) and r.ok = 1 and r.output = '';

-- name: died_with_output
-- row: LastOutput
-- List the tasks in `serials` (a JSON array) that a failed result dead-lettered whose output starts with `start`.
select r.serial, r.output from results r
where r.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
  and r.state = 4 and substr(r.output, 1, length(:start)) = :start;

-- name: inherit_checkpoints
-- Give each successor in `task_ids` (a JSON array) its predecessor's checkpoint.
insert into progress (serial, fencing_token, checkpoint, saved_at)
select t.serial, p.fencing_token, p.checkpoint, p.saved_at
from json_array_elements_text(cast(:task_ids as json)) j (value)
  join tasks t on t.task_id = j.value join progress p on p.serial = t.requeued_from;

-- name: inherit_inputs
-- Give each successor in `task_ids` (a JSON array) its predecessor's resume inputs.
insert into task_inputs (serial, park, input, key_id, resumed_at)
select t.serial, i.park, i.input, i.key_id, i.resumed_at
from json_array_elements_text(cast(:task_ids as json)) j (value)
  join tasks t on t.task_id = j.value join task_inputs i on i.serial = t.requeued_from;

-- name: inherit_steps
-- Copy steps to new tasks. `rows` is a JSON array of [new task's id, source's serial].
insert into steps (serial, number, size, attempt, is_inherited, recorded_at, key, name, kind, duration_seconds, model,
                   input_tokens, output_tokens, cost_usd, sha256, error, blobs, detail, output, input)
select t.serial, s.number, s.size, s.attempt, 1, s.recorded_at, s.key, s.name, s.kind, s.duration_seconds, s.model,
  s.input_tokens, s.output_tokens, s.cost_usd, s.sha256, s.error, s.blobs, s.detail, s.output, s.input
from json_array_elements(cast(:rows as json)) j (value)
  join tasks t on t.task_id = j.value ->> 0
  join steps s on s.serial = cast(j.value ->> 1 as bigint);

-- name: inherit_step_blobs
-- Let new tasks share the blobs of copied steps. `rows` is a JSON array of [new task's id, source's serial].
insert into step_blobs (serial, sha256, size, upload, is_used)
select t.serial, b.sha256, b.size, b.upload, 1
from json_array_elements(cast(:rows as json)) j (value)
  join tasks t on t.task_id = j.value ->> 0
  join step_blobs b on b.serial = cast(j.value ->> 1 as bigint)
where b.is_used = 1;

-- name: saved_state_of
-- row: SavedState
-- Count the resume inputs, checkpoints and step blobs of each task in `serials` (a JSON array), and see if it has steps.
select j.value::bigint as serial, (select count(*) from task_inputs i where i.serial = j.value::bigint) as inputs,
  (select count(*) from progress p where p.serial = j.value::bigint and p.checkpoint is not null) as checkpoints,
  (select count(*) from steps s where s.serial = j.value::bigint and s.number = 1) as has_steps,
  (select count(*) from step_blobs b where b.serial = j.value::bigint and b.is_used = 1) as step_blobs
from json_array_elements_text(cast(:serials as json)) j (value);

-- name: count_links
-- Recount the relatives of the tasks in `task_ids` (a JSON array) after their links have changed.
update tasks set revision = revision + 1,
  children = (select count(*) from tasks c where c.parent = tasks.serial)
    + (select count(*) from task_deps d where d.dependent = tasks.serial and d.is_child = 1),
  dependencies = (select count(*) from task_deps d where d.dependent = tasks.serial and d.is_child = 0),
  dependents = (select count(*) from task_deps d where d.dependency = tasks.serial)
where task_id = any (array(select json_array_elements_text(cast(:task_ids as json))));

-- name: waiters_of
-- row: Link
-- List the parents and dependents of the tasks in `serials` (a JSON array) whose state is in the bit mask `states`,
-- oldest prerequisite first. The offset stops the planner from scanning all tasks in those states.
select w.waiter, w.prerequisite, w.is_child from (
  select t.parent as waiter, t.serial as prerequisite, 1 as is_child
  from json_array_elements_text(cast(:serials as json)) j (value)
  join tasks t on t.serial = j.value::bigint
  union all
  select d.dependent, d.dependency, d.is_child from json_array_elements_text(cast(:serials as json)) j (value)
  join task_deps d on d.dependency = j.value::bigint
) w join lateral (
  select from tasks t where t.serial = w.waiter and ((:states::bigint >> t.state) & 1) = 1 offset 0) t on true
order by w.prerequisite, w.waiter;

-- name: failed_downstream
-- row: Scalar
-- List the tasks in `serials` (a JSON array) and, transitively, their lineages and their dead or cancelled parents
-- and dependents.
with recursive found (serial) as (
  select json_array_elements_text(cast(:serials as json))::bigint
  union select n.serial from found f join lateral (
    select w.serial from (
      select c.parent as serial from tasks c where c.serial = f.serial
      union all select d.dependent from task_deps d where d.dependency = f.serial
    ) w join lateral (select from tasks t where t.serial = w.serial and t.state > 3 offset 0) t on true
    union all select c.requeued_from from tasks c where c.serial = f.serial and c.requeued_from is not null
    union all select r.serial from tasks r where r.requeued_from = f.serial
  ) n on true
)
select serial as value from found;

-- name: place_successors
-- Complete the rows of successors after `insert_task`, since a parent may be new too. `places` is a JSON array of
-- [id, parent id, pending children, parks].
update tasks t set parent = (select p.serial from tasks p where p.task_id = j.value ->> 1),
  pending_children = (j.value ->> 2)::bigint, parks = (j.value ->> 3)::bigint
from json_array_elements(cast(:places as json)) j (value) where t.task_id = j.value ->> 0;

-- name: link_task
-- rows: as arrays
-- Give a task a dependency or an inherited child.
with changed as (
  insert into task_deps (dependency, dependent, is_child)
  select p.serial, t.serial, v.is_child
  from unnest(:is_child::bigint[], :prerequisite_id::text[], :waiter_id::text[]) v (is_child, prerequisite_id, waiter_id)
    join tasks p on p.task_id = v.prerequisite_id collate "C" join tasks t on t.task_id = v.waiter_id collate "C"
  returning 1)
select 1 / (count(*) = cardinality(:waiter_id::text[]))::int as all_of_them from changed;

-- name: unlink_dependencies
-- Delete replaced dependencies. `links` is a JSON array of [dependency, dependent].
delete from task_deps d using json_array_elements(cast(:links as json)) j (value)
where d.dependency = (j.value ->> 0)::bigint and d.dependent = (j.value ->> 1)::bigint;

-- name: inherit_waits
-- Record that the successors in `task_ids` (a JSON array) use `update_waits`.
insert into task_waits (serial, needs_cleanup)
select t.serial, 0 from json_array_elements_text(cast(:task_ids as json)) j (value)
  join tasks t on t.task_id = j.value;

-- name: inherit_questions
-- Move the questions of `update_waits` to the successors in `task_ids` (a JSON array), which keeps their ids valid.
update questions set serial = n.serial, queue = n.queue
from (
  select q.question, t.serial, t.queue from json_array_elements_text(cast(:task_ids as json)) j (value)
  join tasks t on t.task_id = j.value
    join questions q on q.serial = t.requeued_from and q.wait_key is not null
) n where questions.question = n.question;

-- name: follow_members
-- Keep children in their groups when they or their parents are requeued. `rows` is a JSON array of [parent's id, serial
-- of the parent or its predecessor, child's origin, current child's id].
insert into group_members (serial, origin, name, child)
select p.serial, m.origin, m.name, c.serial
from json_array_elements(cast(:rows as json)) j (value)
  join group_members m
    on m.serial = cast(j.value ->> 1 as bigint) and m.origin = cast(j.value ->> 2 as bigint)
  join tasks p on p.task_id = j.value ->> 0 join tasks c on c.task_id = j.value ->> 3 where true
on conflict (serial, origin) do update set child = excluded.child, is_pending = 1;

-- name: with_step
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that have recorded a step with this key.
select s.serial as value from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from steps where serial = j.value and key = :key offset 0) s on true;

-- name: inherit_messages
-- Move the messages of their predecessors to the successors in `task_ids` (a JSON array). A stop ends.
update task_messages set serial = (select max(t.serial) from tasks t where t.requeued_from = task_messages.serial),
  is_received = case when mailbox = 'tessera.stop' then 1 else is_received end
where serial = any (array(
  select t.requeued_from from json_array_elements_text(cast(:task_ids as json)) j (value) join tasks t on t.task_id = j.value));

-- name: retry_plans
-- row: LastOutput
-- List the parts of retry plans that follow the last history entry of each task in `serials` (a JSON array), apart from
-- failed attempts. The pattern `event` matches the `detail` of an entry.
select s.serial, s.output from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from steps s where s.serial = j.value and s.key > 'plan:' and s.key < 'plan;' offset 0) s on true
where s.kind = 'internal' and s.number + 0 > (
  select e.number from steps e where e.serial = s.serial and e.detail like :event and e.name <> 'attemptfailed'
  order by e.number desc limit 1)
order by s.serial, s.number + 0;

-- name: retried_from_failure
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that a requeue with `from_failure` has created.
select t.serial as value from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from tasks t where t.serial = j.value offset 0) t on true
  join lateral (select * from steps s where s.serial = t.serial and s.key = 'discarded:1:' || t.task_id offset 0) s on true;

-- name: cleanup_calls
-- row: RecordedCall
-- List the steps, children and questions that the clean-up tasks in `serials` (a JSON array) have added, in order.
-- The pattern `started` matches the `detail` of a call's start.
select s.serial, s.name, s.detail from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from steps c where c.serial = j.value and c.key = 'cleaning' offset 0) c on true
  join lateral (select * from steps s where s.serial = c.serial and s.number > c.number offset 0) s on true
where s.kind = 'step' or s.detail like :started order by s.serial, s.number;
