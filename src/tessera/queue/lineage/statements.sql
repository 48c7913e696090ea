-- name: prerequisites_of
-- row: Link
-- List the children and dependencies of the tasks in `serials` (a JSON array), oldest first.
select t.parent as waiter, t.serial as prerequisite, 1::bigint as is_child
from json_each(:serials) j cross join tasks t on t.parent = j.value::bigint
union all
select d.dependent, d.dependency, d.is_child from json_each(:serials) j cross join task_deps d on d.dependent = j.value::bigint
order by 2, 1;

-- name: waiters_of
-- row: Link
-- List the parents and dependents of the tasks in `serials` (a JSON array) whose state is in the bit mask `states`,
-- oldest prerequisite first.
select w.waiter, w.prerequisite, w.is_child from (
  select t.parent as waiter, t.serial as prerequisite, 1 as is_child
  from json_each(:serials) j cross join tasks t on t.serial = j.value
  union all
  select d.dependent, d.dependency, d.is_child from json_each(:serials) j cross join task_deps d on d.dependency = j.value
) w cross join tasks t on t.serial = w.waiter and ((:states >> t.state) & 1) = 1
order by w.prerequisite, w.waiter;

-- name: failed_downstream
-- row: Scalar
-- List the tasks in `serials` (a JSON array) and, transitively, their lineages and their dead or cancelled parents
-- and dependents.
with recursive found (serial) as (
  select value from json_each(:serials)
  union select t.serial from found f cross join tasks c on c.serial = f.serial
    cross join tasks t on t.serial = c.parent and t.state > 3
  union select t.serial from found f cross join task_deps d on d.dependency = f.serial
    cross join tasks t on t.serial = d.dependent and t.state > 3
  union select t.requeued_from from found f cross join tasks t on t.serial = f.serial where t.requeued_from is not null
  union select t.serial from found f cross join tasks t on t.requeued_from = f.serial
)
select serial as value from found;

-- name: with_missing_inputs
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that lost a child or dependency to retention.
select m.serial as value from json_each(:serials) j cross join missing_inputs m on m.serial = j.value::bigint;

-- name: with_removed_output
-- row: Scalar
-- List the tasks in `serials` (a JSON array) whose successful output was removed by retention.
select r.serial as value from json_each(:serials) j cross join results r on r.serial = j.value
where r.ok = 1 and r.output = '';

-- name: died_with_output
-- row: LastOutput
-- List the tasks in `serials` (a JSON array) that a failed result dead-lettered whose output starts with `start`.
select r.serial, r.output from json_each(:serials) j cross join results r on r.serial = j.value
where r.state = 4 and substr(r.output, 1, length(:start)) = :start;

-- name: inherit_checkpoints
-- Copy checkpoints to successors. `rows` is a JSON array of [successor's id, source's serial].
insert into progress (serial, fencing_token, checkpoint, saved_at)
select t.serial, p.fencing_token, p.checkpoint, p.saved_at
from json_rows(:rows) j cross join progress p on p.serial = cast(j.value ->> 1 as bigint)
  cross join tasks t on t.task_id = j.value ->> 0
where p.checkpoint is not null;

-- name: inherit_inputs
-- Copy resume inputs to successors. `rows` is a JSON array of [successor's id, source's serial].
insert into task_inputs (serial, park, input, key_id, resumed_at)
select t.serial, i.park, i.input, i.key_id, i.resumed_at
from json_rows(:rows) j cross join task_inputs i on i.serial = cast(j.value ->> 1 as bigint)
  cross join tasks t on t.task_id = j.value ->> 0;

-- name: saved_state_of
-- row: SavedState
-- Count the resume inputs of each task in `serials` (a JSON array), and see if it has steps.
select j.value::bigint as serial, (select count(*) from task_inputs i where i.serial = j.value::bigint) as inputs,
  (select count(*) from steps s where s.serial = j.value::bigint and s.number = 1) as has_steps
from json_each(:serials) j;

-- name: place_successors
-- Complete the rows of successors after `insert_task`, since a parent may be new too. `places` is a JSON array of
-- [id, parent id, pending children, parks].
update tasks set parent = (select p.serial from tasks p where p.task_id = j.value ->> 1),
  pending_children = j.value ->> 2, parks = j.value ->> 3
from json_each(:places) j where tasks.task_id = j.value ->> 0;

-- name: link_task
-- rows: as arrays
-- Give a task a dependency or an inherited child.
insert into task_deps (dependency, dependent, is_child)
select p.serial, t.serial, :is_child
from given_rows j cross join tasks p cross join tasks t where p.task_id = :prerequisite_id and t.task_id = :waiter_id;

-- name: inherit_waits
-- Record that successors use `update_waits` if their sources do. `rows` is a JSON array of [successor's id, source's serial].
insert into task_waits (serial, needs_cleanup)
select t.serial, 0
from json_rows(:rows) j cross join task_waits w on w.serial = cast(j.value ->> 1 as bigint)
  cross join tasks t on t.task_id = j.value ->> 0;

-- name: inherit_questions
-- Move the questions of `update_waits` to successors, which keeps their ids valid. `rows` is a JSON array of
-- [successor's id, source's serial].
update questions set (serial, queue) = (
  select t.serial, t.queue from tasks t where t.requeued_from = questions.serial order by t.serial desc limit 1)
where wait_key is not null and serial in (select value ->> 1 from json_each(:rows));

-- name: follow_members
-- Keep children in their groups when they or their parents are requeued. `rows` is a JSON array of [parent's id, serial
-- of the parent or its predecessor, child's origin, current child's id].
insert into group_members (serial, origin, name, child)
select p.serial, m.origin, m.name, c.serial
from json_rows(:rows) j cross join group_members m
    on m.serial = cast(j.value ->> 1 as bigint) and m.origin = cast(j.value ->> 2 as bigint)
  cross join tasks p on p.task_id = j.value ->> 0 cross join tasks c on c.task_id = j.value ->> 3 where true
on conflict (serial, origin) do update set child = excluded.child, is_pending = 1;

-- name: with_step
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that have recorded a step with this key.
select s.serial as value from json_each(:serials) j cross join steps s on s.serial = j.value and s.key = :key;

-- name: inherit_messages
-- Move messages to successors. A stop ends. `rows` is a JSON array of [successor's id, source's serial].
update task_messages set serial = (select max(t.serial) from tasks t where t.requeued_from = task_messages.serial),
  is_received = case when mailbox = 'tessera.stop' then 1 else is_received end
where serial in (select value ->> 1 from json_each(:rows));

-- name: retry_plans
-- row: LastOutput
-- List the parts of retry plans that follow the last history entry of each task in `serials` (a JSON array), apart from
-- failed attempts. The pattern `event` matches the `detail` of an entry.
select s.serial, s.output from json_each(:serials) j
  cross join steps s on s.serial = j.value and s.key > 'plan:' and s.key < 'plan;'
where s.kind = 'internal' and s.number + 0 > (
  select e.number from steps e where e.serial = s.serial and e.detail like :event and e.name <> 'attemptfailed'
  order by e.number desc limit 1)
order by s.serial, s.number + 0;

-- name: retried_from_failure
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that a requeue with `from_failure` or `on_change` has created.
select t.serial as value from json_each(:serials) j
  cross join tasks t on t.serial = j.value
  cross join steps s on s.serial = t.serial and s.key in ('discarded:1:' || t.task_id, 'decided:' || t.task_id);

-- name: cleanup_calls
-- row: RecordedCall
-- List the steps, children and questions that the clean-up tasks in `serials` (a JSON array) have added, in order.
-- The pattern `started` matches the `detail` of a call's start.
select s.serial, s.name, s.detail from json_each(:serials) j
  cross join steps c on c.serial = j.value and c.key = 'cleaning'
  cross join steps s on s.serial = c.serial and s.number > c.number
where s.kind = 'step' or s.detail like :started order by s.serial, s.number;

-- name: insert_withdrawal
-- Append a step that applies a part of a retry plan, or holds a decision.
insert into steps (serial, number, size, attempt, is_inherited, recorded_at, key, name, kind, sha256, blobs, detail, output)
select t.serial, 1 + (select max(number) from steps where serial = t.serial), :size, 1, 1, t.created_at,
  :key, :name, 'internal', :sha256, '[]', :detail, :output
from tasks t where t.task_id = :task_id;
