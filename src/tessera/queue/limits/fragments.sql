-- name: is_callable
-- The task `t` has a lease, or a call would make it ready and no pause keeps it from being claimed.
-- D1 limits the depth of an expression, so this condition avoids nested subqueries where it can.
case when t.state = 1 then true
  when (t.state = 2 or t.due > coalesce(server_now, :now)) and (
    select 1 from task_waits x where x.serial = t.serial and x.suspended_attempt = t.attempts and {awaits_limit(x.awaited)}) is null
    then false
  when (select q.paused from queues q where q.queue = t.queue) > 0 then false
  when (select q.limited from queues q where q.queue = t.queue) = 0 then true
  when coalesce(server_now, :now) < (
    select max(s.paused_until) from lanes a
      cross join limit_states s on s.queue = a.queue and s.resource = '' and s.kind in ('', a.kind)
    where a.lane = t.lane) then false
  when t.uses is null then true
  when coalesce(server_now, :now) < (
    select max(s.paused_until) from json_each(t.uses) j
      cross join limit_states s on s.queue = t.queue and s.resource = substr(j.value, 2) and s.kind = ''
    where substr(j.value, 1, 1) in ('+', '!')) then false
  when coalesce(server_now, :now) < (
    select max(s.paused_until) from json_each(t.uses) j
      cross join shared_limits l on l.resource in (substr(j.value, 2), substr(j.value, 2, length(l.resource) - 1) || '*')
      cross join limit_states s on s.resource = substr(j.value, 2) and s.resource > ''
    where substr(j.value, 1, 1) in ('+', '!')) then false
  else true end

-- name: recipient_position
-- Where a `uses` column names its recipient, or 0 (see `resources.py`).
instr($1, '"~ *')

-- name: has_recipient
-- A `uses` column names a recipient. This is a condition of the index `tasks_ready_for`.
{recipient_position($1)} > 0

-- name: has_no_recipient
-- A `uses` column names no recipient. Null if the column is null.
{recipient_position($1)} = 0

-- name: recipient_key
-- The end of a `uses` column that names its recipient, as the index `tasks_ready_for` stores it.
substr($1, {recipient_position($1)})

-- name: is_recipient
-- A resource is the hidden one of a recipient.
$1 like ' *%'

-- name: is_nested_budget
-- A budget's id is a path of several budgets, which are separated by `/`.
$1 like '%/%'

-- name: parent_budget
-- The id of the budget that contains a nested one.
rtrim(rtrim($1, replace($1, '/', '')), '/')

-- name: after_nested_budgets
-- The exclusive upper bound for the ids of the budgets inside this one: `0` is the character after `/`.
$1 || '0'

-- name: budget_path
-- The parts of a budget's id, as an array. Only for PostgreSQL.
string_to_array($1, '/')
