-- name: limits_of
-- row: Text
-- remembered until: define_limit, remove_limit
-- The limits of a queue, as a JSON array.
select coalesce(json_agg(json_build_array(kind, resource, at_once, per_minute)), '[]')::text as value
from limits where queue = :queue;

-- name: add_limit_state
-- rows: as arrays
-- Rows for what may be limited, where there are none yet.
with added as (
  insert into limit_states (queue, resource, kind)
  select distinct queue, resource, kind
  from unnest(:queue::bigint[], :resource::text[], :kind::text[]) v (queue, resource, kind) order by 1, 2, 3
  on conflict (queue, resource, kind) do nothing)
select 1 as all_of_them;

-- name: queue_states
-- row: LimitStateRow
-- How far a queue and its kinds are limited: one claim at a time decides by that.
select * from limit_states where queue = :queue and resource = '' order by kind for no key update;

-- name: resource_states
-- row: LimitStateRow
-- How far some resources (a JSON array of names) are used: one claim at a time decides by that.
select * from limit_states
where queue = :queue and kind = '' and resource = any (array(select json_array_elements_text(cast(:resources as json))))
order by resource for no key update;

-- name: free_resource
-- rows: as arrays
-- Leases that used resources have ended.
with changed as (
  update limit_states s set leased = s.leased - v.leased, alone = s.alone - v.alone, inside = s.inside - v.inside,
    more = (select (count(*) > 4)::int from (
      select from task_groups g where g.queue = v.queue and g.held = v.resource and g.held > '' limit 5) g)
  from unnest(:queue::bigint[], :resource::text[], :leased::bigint[], :alone::bigint[], :inside::bigint[])
    v (queue, resource, leased, alone, inside)
  where s.queue = v.queue and s.resource = v.resource collate "C" and s.kind = ''
  returning 1)
select 1 / (count(*) = cardinality(:queue::bigint[]))::int as all_of_them from changed;

-- name: held_in_lanes
-- row: Scalar
-- Whether a resource holds a group of some lanes (a JSON array; null: of any).
select count(*) as value from (
  select from task_groups where queue = :queue and held = :resource and held > ''
    and (cast(:lanes as text) is null
         or lane in (select json_array_elements_text(cast(:lanes as json))::bigint)) limit 1) g;

-- name: look_again
-- Groups that a resource holds are looked at again, those of some lanes (a JSON array; null: of any), the first ones. What
-- somebody has locked is looked at, or will be.
update task_groups set held = null where task_group = any (array(
  select task_group from task_groups where queue = :queue and held = :resource and held > ''
    and (cast(:lanes as text) is null
         or lane in (select json_array_elements_text(cast(:lanes as json))::bigint))
  order by priority desc, turn limit :limit for no key update skip locked));

-- name: end_more
-- Whether even more wait for it.
update limit_states set more = (
  select count(*) from (
    select from task_groups where queue = :queue and held = :resource and held > '' limit 1) g)
where queue = :queue and resource = :resource and kind = '';

-- name: open_groups
-- rows: as arrays
-- Tasks that use something may be leased: their groups, made if there are none, are looked at by the next claim.
with changed as (
  insert into task_groups (queue, lane, priority, uses, turn)
  select v.queue, l.lane, v.priority, v.uses, v.created_at
  from unnest(:queue::bigint[], :kind::text[], :effect::smallint[], :priority::bigint[], :uses::text[],
    :created_at::bigint[]) v (queue, kind, effect, priority, uses, created_at)
    join lanes l on l.queue = v.queue and l.kind = v.kind collate "C" and l.effect = v.effect
  order by l.lane, v.priority, v.uses
  on conflict (lane, priority, uses) do update set held = null
  returning 1)
select 1 / (count(*) = cardinality(:queue::bigint[]))::int as all_of_them from changed;

-- name: next_groups
-- row: GroupRow
-- The groups of some lanes (a JSON array) that go first: priority, then whose turn was longest ago. The first of each lane,
-- then the first of those.
select g.* from json_array_elements_text(cast(:lanes as json)) j (value)
  join lateral (
    select * from task_groups where lane = j.value::bigint and held is null
    order by priority desc, turn, task_group limit :limit for no key update skip locked) g on true
order by g.priority desc, g.turn, g.task_group limit :limit;

-- name: first_in_groups
-- row: ReadyRow
-- The first ready tasks of some groups (a JSON array) with their briefs; but for those that somebody is about to change.
select r.*, b.sha256, convert_to(b.brief, 'UTF8') as brief, b.traceparent
from (
  select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
    null::bigint as expires_at, null::bigint as hard_expires_at
  from json_array_elements_text(cast(:groups as json)) j (value) join task_groups g on g.task_group = j.value::bigint
    join lateral (
      select * from tasks i where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0
        and i.due is null and i.uses is not null
      order by i.created_at, i.task_id limit :limit for no key update skip locked) t on true
    join lanes l on l.lane = t.lane
) r left join briefs b on b.serial = r.serial
order by r.priority desc, r.created_at, r.task_id;

-- name: mark_group
-- rows: as arrays
-- When groups were served last, and what lets none of them start (see the statement for one).
with changed as (
  update task_groups g set turn = case when v.turn is null then g.turn else greatest(v.turn, (
    select 1 + o.turn from task_groups o where o.lane = g.lane and o.priority = g.priority and o.held is null
    order by o.turn desc limit 1)) end, held = coalesce(v.held, case when (
    select 1 from tasks t where t.lane = g.lane and t.uses = g.uses and t.priority = g.priority and t.state = 0
      and t.due is null and t.uses is not null limit 1) is null then '' end)
  from unnest(:turn::bigint[], :held::text[], :task_group::bigint[]) v (turn, held, task_group)
  where g.task_group = v.task_group
  returning 1)
select 1 / (count(*) = cardinality(:task_group::bigint[]))::int as all_of_them from changed;

-- name: groups_passed_over
-- row: Scalar
-- Whether others hold a group of some lanes (a JSON array) just now, so that a claim which found none has passed over it;
-- `seen` is a JSON array of the groups that this transaction has looked at.
select count(*) as value from (
  select from json_array_elements_text(cast(:lanes as json)) j (value)
    join lateral (
      select task_group from task_groups where lane = j.value::bigint and held is null
      order by priority desc, turn, task_group limit json_array_length(cast(:seen as json)) + 1) g
    on g.task_group not in (select json_array_elements_text(cast(:seen as json))::bigint) limit 1) p;

-- name: close_groups
-- A resource lets no group start that uses it together with others, or alone (as it stands in `uses`, with its quotes).
-- What somebody has locked is looked at once more.
update task_groups set held = :resource where task_group = any (array(
  select task_group from task_groups
  where queue = :queue and held is null and (strpos(uses, :together) > 0 or strpos(uses, :alone) > 0)
  order by task_group for no key update skip locked));

-- name: limit_state
-- row: LimitStateRow
-- How far one thing is used, and whether it is paused: one verb at a time decides by that.
select * from limit_states where queue = :queue and resource = :resource and kind = :kind for no key update;

-- name: held_back_of
-- row: Scalar
-- How many tasks of a queue that could start by themselves may not, counted up to a bound: those of some kinds (a JSON
-- array; null: all), and those that wait for a resource.
select (select count(*) from (
    select from lanes l join tasks t on t.lane = l.lane and t.state = 0 and t.due is null
    where l.queue = :queue and (cast(:kinds as text) is null
      or l.kind in (select json_array_elements_text(cast(:kinds as json)))) limit :limit) k)
  + (select count(*) from (
    select from task_groups g join lanes l on l.lane = g.lane
      join tasks t on t.lane = g.lane and t.uses = g.uses and t.priority = g.priority and t.state = 0
        and t.due is null and t.uses is not null
    where g.queue = :queue and g.held > '' and cast(:kinds as text) is not null
      and l.kind not in (select json_array_elements_text(cast(:kinds as json))) limit :limit) users) as value;

-- name: limit_queue
-- From now on claims of the queue look at limits: 1 of what its tasks use, 2 also of itself and its kinds.
update queues set limited = greatest(limited, :limited) where queue = :queue;

-- name: next_grouped
-- row: GroupedRow
-- The first task of the group that goes first among some lanes (a JSON array), with all that a claim of one task has to
-- know of it.
select r.*, b.sha256, convert_to(b.brief, 'UTF8') as brief, b.traceparent, g.task_group,
  coalesce((
    select (o.priority > t.priority or (o.priority = t.priority and o.created_at < t.created_at))::int from tasks o
    where o.queue = :queue and o.state = 0 and o.due is null and o.uses is null
    order by o.priority desc, o.created_at, o.task_id limit 1), 0) as is_second,
  (select json_agg(json_build_array(s.queue, s.resource, s.kind, s.leased, s.alone, s.inside, s.started,
     s.paused_until, s.reason, s.due, s.more))::text
   from (
     select * from limit_states
     where queue = g.queue and kind = ''
       and resource = any (array(select substr(u, 2) from json_array_elements_text(g.uses::json) u))
     order by resource for no key update) s) as states
from (
  select n.* from json_array_elements_text(cast(:lanes as json)) j (value)
    join lateral (
      select * from task_groups where lane = j.value::bigint and held is null
      order by priority desc, turn, task_group limit 1 for no key update skip locked) n on true
  order by n.priority desc, n.turn, n.task_group limit 1) g
  join lateral (
    select * from tasks i where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0
      and i.due is null and i.uses is not null
    order by i.created_at, i.task_id limit 1 for no key update skip locked) t on true
  join lateral (
    select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
      null::bigint as expires_at, null::bigint as hard_expires_at
    from lanes l where l.lane = t.lane) r on true
  left join briefs b on b.serial = t.serial;
