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

-- name: inherit_questions
-- Move the questions of `update_waits` to successors, which keeps their ids valid. `rows` is a JSON array of
-- [successor's id, source's serial].
update questions set serial = n.serial, queue = n.queue
from (
  select q.question, t.serial, t.queue from json_rows(:rows) j
    join questions q on q.serial = cast(j.value ->> 1 as bigint) and q.wait_key is not null
    join tasks t on t.task_id = j.value ->> 0
) n where questions.question = n.question;

-- name: with_step
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that have recorded a step with this key.
select s.serial as value from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from steps where serial = j.value and key = :key offset 0) s on true;

-- name: inherit_messages
-- Move messages to successors. A stop ends. `rows` is a JSON array of [successor's id, source's serial].
update task_messages set serial = (select max(t.serial) from tasks t where t.requeued_from = task_messages.serial),
  is_received = case when mailbox = 'tessera.stop' then 1 else is_received end
where serial = any (array(select cast(j.value ->> 1 as bigint) from json_rows(:rows) j));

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
-- List the tasks in `serials` (a JSON array) that a requeue with `from_failure` or `on_change` has created.
select t.serial as value from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from tasks t where t.serial = j.value offset 0) t on true
  join lateral (select * from steps s where s.serial = t.serial and s.key in ('discarded:1:' || t.task_id, 'decided:' || t.task_id) offset 0) s on true;

-- name: cleanup_calls
-- row: RecordedCall
-- List the steps, children and questions that the clean-up tasks in `serials` (a JSON array) have added, in order.
-- The pattern `started` matches the `detail` of a call's start.
select s.serial, s.name, s.detail from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from steps c where c.serial = j.value and c.key = 'cleaning' offset 0) c on true
  join lateral (select * from steps s where s.serial = c.serial and s.number > c.number offset 0) s on true
where s.kind = 'step' or s.detail like :started order by s.serial, s.number;
