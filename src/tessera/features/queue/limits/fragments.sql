-- D1 limits the depth of an expression, so this condition avoids nested subqueries where it can.

-- name: is_callable
-- The task `t` has a lease, or a call would make it ready and no pause keeps it from being claimed.
case when t.state = 1 then true
  when (t.state = 2 or t.due > coalesce(server_now, :now)) and (
    select 1 from task_waits x where x.serial = t.serial and x.suspended_attempt = t.attempts and x.awaited like '%"":"%') is null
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
