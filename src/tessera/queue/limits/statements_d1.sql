-- name: add_limit_state
-- rows: as arrays
-- Create the usage row of a queue, kind or resource, unless it exists.
-- A recipient's row is locked (see `resources.py`).
insert into limit_states (queue, resource, kind, alone)
select :queue, :resource, :kind, {is_recipient(:resource)} from given_rows j where true
on conflict (queue, resource, kind) do nothing;

-- name: mark_group
-- rows: as arrays
-- Update a group after a claim. If it was served at `turn`, move it to the back of its lane. Close it if a resource
-- holds it or it has no ready task.
update task_groups set turn = case when :turn is null then turn else max(:turn, coalesce((
  select 1 + o.turn from task_groups o
  where o.lane = task_groups.lane and o.priority = task_groups.priority and o.held is null
  order by o.turn desc limit 1), 0)) end, held = case when (
  select 1 from tasks t where t.lane = task_groups.lane and t.uses = task_groups.uses
    and t.priority = task_groups.priority and t.state = 0 and t.due is null and t.uses is not null limit 1) is null
  then '' else :held end
from given_rows j where task_groups.task_group = :task_group;

-- name: first_in_groups
-- row: ReadyRow
-- Get the first ready tasks of each of `groups` (a JSON array). Includes briefs, unless they could be too large in
-- total.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at, b.sha256,
  case when (octet_length(b.brief) + coalesce(octet_length(b.layout), 0)) * :limit * json_array_length(:groups) <= 4194304
    then b.brief end as brief,
  b.traceparent,
  case when octet_length(b.layout) * :limit * json_array_length(:groups) <= 4194304 then b.layout end as layout
from json_each(:groups) j cross join task_groups g on g.task_group = j.value
  cross join tasks t on t.serial in (
    select serial from tasks i where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0
      and i.due is null and i.uses is not null
    order by i.created_at, i.task_id limit :limit)
  cross join lanes l on l.lane = t.lane left join briefs b on b.serial = t.serial
order by t.priority desc, t.created_at, t.task_id;

-- name: remove_lock_requests
-- rows: as arrays
-- Delete a lock request, if it exists.
delete from lock_requests where (task_id, marked) in (select :task_id, :marked from given_rows j);

-- name: line_up_group
-- rows: as arrays
-- Put an open group in a waiting list, ranked by its first task.
update task_groups as g set held = :held, rank = (
    select printf('%04d%020d%s', 1000 - i.priority, i.created_at, i.task_id) from tasks i
    where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1)
from given_rows j where g.task_group = :task_group and g.held is null;
