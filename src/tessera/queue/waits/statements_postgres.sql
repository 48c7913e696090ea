-- A lateral subquery with `offset 0` makes the planner seek each item of a list, even if it believes a table is small.

-- name: waits_of
-- row: WaitsRow
-- List the tasks in `serials` (a JSON array) that use `update_waits`.
select w.serial, case when w.suspended_attempt = t.attempts then 1 else 0 end as is_suspended, w.needs_cleanup, w.awaited
from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join task_waits w on w.serial = j.value join tasks t on t.serial = w.serial;

-- name: with_groups
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that have a group of children.
select j.value from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select 1 from group_members where serial = j.value order by origin limit 1) m on true;

-- name: children_among
-- row: Scalar
-- List the tasks in `serials` (a JSON array) that are a task's own or inherited children.
select t.serial as value from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join tasks t on t.serial = j.value
where t.parent = :serial
  or (select d.is_child from task_deps d where d.dependency = t.serial and d.dependent = :serial) = 1;

-- name: members_of_groups
-- row: MemberRow
-- List a task's children in the groups `names` (a JSON array). An unfinished child is reported as ready and without a
-- time, so that claiming it is not a conflict on D1.
select m.origin, m.name, m.child, case when t.state < 3 then 0 else t.state end as state,
  case when t.state < 3 then 0 else t.updated_at end as updated_at
from json_array_elements_text(cast(:names as json)) j (value)
  join lateral (select * from group_members where serial = :serial and name = j.value offset 0) m on true
  join lateral (select state, updated_at from tasks where serial = m.child offset 0) t on true;

-- name: await_groups
-- Let the groups in `names` (a JSON array) wake a task: together if `wake_set` is given, or else each by itself. Every
-- row exists already. An `update … from` would let the planner scan the list once per member.
insert into group_members (serial, origin, name, child, wake_set, is_pending)
select m.serial, m.origin, m.name, m.child, coalesce(:wake_set, m.name), case when t.state < 3 then 1 else 0 end
from json_array_elements_text(cast(:names as json)) j (value)
  join lateral (select * from group_members where serial = :serial and name = j.value offset 0) m on true
  join lateral (select state, updated_at from tasks where serial = m.child offset 0) t on true
where m.wake_set is distinct from coalesce(:wake_set, m.name) or (m.is_pending = 1) <> (t.state < 3)
on conflict (serial, origin) do update set wake_set = excluded.wake_set, is_pending = excluded.is_pending;

-- name: woken_by
-- row: Scalar
-- List the tasks that have a wake set whose last pending members are in `serials` (a JSON array).
select s.serial as value from (
  select m.serial, m.wake_set
  from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from group_members where child = j.value offset 0) m on m.wake_set is not null
  group by m.serial, m.wake_set
) s where (
  select o.child from group_members o where o.serial = s.serial and o.wake_set = s.wake_set and o.is_pending = 1
    and o.child not in (select json_array_elements_text(cast(:serials as json))::bigint)
  order by o.child desc limit 1) is null;

-- name: end_members
-- Record that the awaited children in `serials` (a JSON array) have ended. `is not null` would let the planner scan
-- the index of all awaited children.
update group_members set is_pending = 0
where child = any (array(select json_array_elements_text(cast(:serials as json))::bigint)) and coalesce(length(wake_set), -1) >= 0;

-- name: questions_keyed
-- row: KeyedQuestion
-- Get a task's questions with the keys in `keys` (a JSON array).
select q.*, q.question
from json_array_elements_text(cast(:keys as json)) j (value)
  join lateral (select * from questions where serial = :serial and wait_key = j.value offset 0) q on true;

-- name: needing_cleanup
-- row: TitleRow
-- List the durable tasks in `serials` (a JSON array) that need a clean-up task when they are cancelled.
-- A retry from the failure needs none until it has started.
select b.serial, b.title, null as beginning
from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from steps where serial = j.value and key = 'format' offset 0) s on s.kind = 'internal'
  join lateral (select * from tasks where serial = s.serial offset 0) t on true
  join lateral (select * from briefs where serial = s.serial offset 0) b on true
where not exists (select 1 from steps c where c.serial = t.serial and c.key = 'cancelled' offset 0)
  and (t.attempts > 0
    or not exists (select 1 from steps d where d.serial = t.serial and d.key = 'discarded:1:' || t.task_id offset 0))
  and not exists (
    select 1 from task_waits w where w.serial = t.serial and w.suspended_attempt = t.attempts and w.needs_cleanup = 0);

-- name: insert_keyed_question
-- Insert a question of `update_waits`.
insert into questions (question_id, serial, queue, park, fencing_token, worker, key_id, text, answer_schema, asked_at,
                       wait_key, expires_at, purpose)
select :question_id, t.serial, t.queue, :park, t.fencing_token, :worker, :key_id, :text, :answer_schema, :asked_at,
  :wait_key, :expires_at, :purpose
from tasks t where t.serial = :serial;

-- name: insert_cancelled_step
-- Append the step that marks a clean-up task.
insert into steps (serial, number, size, attempt, is_inherited, recorded_at, key, name, kind, sha256, blobs, detail, output)
select t.serial, 1 + (select max(number) from steps where serial = t.serial), :size, :attempt, 1, t.created_at,
  'cancelled', 'cancelled', 'internal', :sha256, '[]', :detail, :output
from tasks t where t.task_id = :task_id;

-- name: suspended_among
-- row: WaitsRow
-- List the ready tasks in `serials` (a JSON array) that are shown as waiting.
select w.serial, 1 as is_suspended, w.needs_cleanup, w.awaited
from task_waits w where w.serial = any (array(select json_array_elements_text(cast(:serials as json))::bigint))
  and (select z.due from suspended_tasks z where z.serial = w.serial) > :now;
