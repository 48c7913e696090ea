-- D1 limits the depth of an expression, so these conditions avoid nested subqueries where they can.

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

-- name: has_room
-- The task `t` has a lease, or its queue's locks and limits would allow one, except the rate limits of resources. In a
-- busy queue this can be false for a whole line, so check it only for the front.
case when t.state = 1 or (select q.limited from queues q where q.queue = t.queue) = 0 then true
  when (
    select min(m.at_once) - count(*) from limits m cross join leases h on h.queue = m.queue
    where m.queue = t.queue and m.kind = '' and m.resource = '') <= 0 then false
  when (
    select min(m.at_once) - count(*) from lanes a
      cross join limits m on m.queue = a.queue and m.kind = a.kind and m.resource = ''
      cross join lanes k on k.queue = a.queue and k.kind = a.kind cross join tasks o on o.lane = k.lane and o.state = 1
    where a.lane = t.lane) <= 0 then false
  when (
    select min(m.per_minute) - sum((j.value ->> 1)::bigint) from lanes a
      cross join limits m on m.queue = a.queue and m.kind in ('', a.kind) and m.resource = '' and m.per_minute > 0
      cross join limit_states s on s.queue = m.queue and s.resource = '' and s.kind = m.kind
      cross join json_rows(s.started) j on (j.value ->> 0)::bigint + 60000000 > coalesce(server_now, :now)
    where a.lane = t.lane group by m.kind order by 1 limit 1) <= 0 then false
  when t.uses is null then true
  when (
    select count(*) from json_each(t.uses) j
      cross join limit_states s on s.queue = t.queue and s.resource = substr(j.value, 2) and s.kind = ''
    where case substr(j.value, 1, 1) when '!' then s.alone + s.leased + s.inside when '~' then 0 else s.alone end > 0) > 0
    then false
  when (
    select count(*) from json_each(t.uses) j
      cross join limit_states s on s.queue = t.queue and s.resource = substr(j.value, 2) and s.kind = ''
    where j.value like '+%' and s.leased >= (
      select m.at_once from limits m
      where m.queue = s.queue and m.resource in (s.resource, substr(s.resource, 1, length(rtrim(m.resource, '*'))) || '*')
      order by m.resource like '%*', length(m.resource) desc limit 1)) > 0 then false
  else true end
