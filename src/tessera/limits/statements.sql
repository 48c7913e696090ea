-- name: limits_of
-- row: Text
-- remembered until: define_limit, remove_limit
-- The limits of a queue, as a JSON array.
select json_group_array(json_array(kind, resource, at_once, per_minute)) as value from limits where queue = :queue;

-- name: limits_page
-- row: LimitRow
-- The same as rows: of the queue first, then of kinds, then of resources.
select * from limits where queue = :queue order by resource, kind;

-- name: define_limit
-- What an admin says of a queue, a kind or a resource.
insert into limits (queue, kind, resource, at_once, per_minute)
values (:queue, :kind, :resource, :at_once, :per_minute)
on conflict (queue, kind, resource) do update set at_once = excluded.at_once, per_minute = excluded.per_minute;

-- name: remove_limit
-- It is limited no more.
delete from limits where queue = :queue and kind = :kind and resource = :resource;

-- name: limit_queue
-- From now on claims of the queue look at limits: 1 of what its tasks use, 2 also of itself and its kinds.
update queues set limited = max(limited, :limited) where queue = :queue;

-- name: relax_queue
-- They look only at what its tasks use, if neither the queue nor a kind (those without a `resource`) is limited or paused.
update queues set limited = 1
where queue = :queue and limited = 2
  and not exists (select 1 from limits l where l.queue = :queue and l.resource = :resource)
  and not exists (
    select 1 from limit_states s where s.queue = :queue and s.resource = :resource and s.paused_until is not null);

-- name: add_limit_state
-- A row for what may be limited, if there is none yet.
insert into limit_states (queue, resource, kind) values (:queue, :resource, :kind)
on conflict (queue, resource, kind) do nothing;

-- name: queue_states
-- row: LimitStateRow
-- How far a queue and its kinds are limited: of those that are or were.
select * from limit_states where queue = :queue and resource = '' order by kind;

-- name: resource_states
-- row: LimitStateRow
-- How far some resources (a JSON array of names) are used.
select s.* from json_each(:resources) j
  cross join limit_states s on s.queue = :queue and s.resource = j.value and s.kind = '' order by s.resource;

-- name: states_page
-- row: LimitStateRow
-- Resources that are used or paused, and queue and kinds with a row, by name.
select * from limit_states
where queue = :queue and resource > :after and (leased > 0 or alone > 0 or paused_until > :now)
order by resource, kind limit :limit;

-- name: save_limit_state
-- How far a resource is used from now on.
update limit_states set leased = :leased, alone = :alone, inside = :inside, started = :started,
  paused_until = :paused_until, reason = :reason, due = :due
where queue = :queue and resource = :resource and kind = :kind;

-- name: free_resource
-- Leases that used a resource have ended. Whether more groups wait for it than are looked at next is kept.
update limit_states set leased = leased - :leased, alone = alone - :alone, inside = inside - :inside,
  more = (select count(*) > 4 from (
    select 1 from task_groups where queue = :queue and held = :resource and held > '' limit 5) g)
where queue = :queue and resource = :resource and kind = '';

-- name: resources_with_more
-- row: LimitStateRow
-- Resources for which groups are held that nobody has looked at since something of them became free.
select * from limit_states where queue = :queue and more = 1 order by resource;

-- name: held_in_lanes
-- row: Scalar
-- Whether a resource holds a group of some lanes (a JSON array; null: of any).
select count(*) as value from (
  select 1 from task_groups where queue = :queue and held = :resource and held > ''
    and (:lanes is null or lane in (select value from json_each(:lanes))) limit 1) g;

-- name: look_again
-- Groups that a resource holds are looked at again, those of some lanes (a JSON array; null: of any), the first ones.
update task_groups set held = null where task_group in (
  select task_group from task_groups where queue = :queue and held = :resource and held > ''
    and (:lanes is null or lane in (select value from json_each(:lanes)))
  order by priority desc, turn limit :limit);

-- name: end_more
-- Whether even more wait for it.
update limit_states set more = (
  select count(*) > 0 from (
    select 1 from task_groups where queue = :queue and held = :resource and held > '' limit 1) g)
where queue = :queue and resource = :resource and kind = '';

-- name: limits_due
-- row: LimitStateRow
-- What time lets start again.
select * from limit_states where queue = :queue and due is not null and due <= :now order by due limit :limit;

-- name: open_groups
-- rows: as arrays
-- A task that uses something may be leased: its group, made if there is none, is looked at by the next claim.
insert into task_groups (queue, lane, priority, uses, turn)
select :queue, l.lane, :priority, :uses, :created_at
from given_rows j cross join lanes l where l.queue = :queue and l.kind = :kind and l.effect = :effect
on conflict (lane, priority, uses) do update set held = null;

-- name: open_all_groups
-- Every group of a queue that a resource holds is looked at again, where `resource` is '': a limit has changed.
update task_groups set held = null where queue = :queue and held > :resource;

-- name: next_groups
-- row: GroupRow
-- The groups of some lanes (a JSON array) that go first: priority, then whose turn was longest ago. The first of each lane,
-- then the first of those.
select g.*
from json_each(:lanes) j
  cross join task_groups g on g.task_group in (
    select task_group from task_groups where lane = j.value and held is null
    order by priority desc, turn, task_group limit :limit)
order by g.priority desc, g.turn, g.task_group limit :limit;

-- name: first_in_groups
-- row: TaskRow
-- The first ready tasks of some groups: a JSON array.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from json_each(:groups) j cross join task_groups g on g.task_group = j.value
  cross join tasks t on t.serial in (
    select serial from tasks i where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0
      and i.due is null and i.uses is not null
    order by i.created_at, i.task_id limit :limit)
  cross join lanes l on l.lane = t.lane
order by t.priority desc, t.created_at, t.task_id;

-- name: next_grouped
-- row: GroupedRow
-- The first task of the group that goes first among some lanes (a JSON array), with all that a claim of one task has to
-- know of it.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at, b.sha256, cast(b.brief as blob) as brief, b.traceparent, g.task_group,
  coalesce((
    select o.priority > t.priority or (o.priority = t.priority and o.created_at < t.created_at) from tasks o
    where o.queue = :queue and o.state = 0 and o.due is null and o.uses is null
    order by o.priority desc, o.created_at, o.task_id limit 1), 0) as is_second,
  (select json_group_array(json_array(s.queue, s.resource, s.kind, s.leased, s.alone, s.inside, s.started,
     s.paused_until, s.reason, s.due, s.more))
   from json_each(g.uses) u cross join limit_states s
     on s.queue = g.queue and s.resource = substr(u.value, 2) and s.kind = '') as states
from (
  select n.* from json_each(:lanes) j
    cross join task_groups n on n.task_group = (
      select task_group from task_groups where lane = j.value and held is null
      order by priority desc, turn, task_group limit 1)
  order by n.priority desc, n.turn, n.task_group limit 1) g
  cross join tasks t on t.serial = (
    select serial from tasks i where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0
      and i.due is null and i.uses is not null
    order by i.created_at, i.task_id limit 1)
  cross join lanes l on l.lane = t.lane left join briefs b on b.serial = t.serial;

-- name: use_resource
-- A task starts that uses a resource, if its use is still what it was. `due` is when time lets more start.
update limit_states set leased = leased + :leased, alone = alone + :alone, inside = inside + :inside,
  started = :started, due = :due
where queue = :queue and resource = :resource and kind = '' and leased = :was_leased and alone = :was_alone
  and inside = :was_inside;

-- name: mark_group
-- Where a group stands from now on: behind the others of its lane if it was served (`turn` is when), and passed over while
-- a resource holds it or none of its tasks is ready.
update task_groups set turn = case when :turn is null then turn else max(:turn, coalesce((
  select 1 + o.turn from task_groups o
  where o.lane = task_groups.lane and o.priority = task_groups.priority and o.held is null
  order by o.turn desc limit 1), 0)) end, held = coalesce(:held, case when (
  select 1 from tasks t where t.lane = task_groups.lane and t.uses = task_groups.uses
    and t.priority = task_groups.priority and t.state = 0 and t.due is null and t.uses is not null limit 1) is null
  then '' end)
where task_group = :task_group;

-- name: close_groups
-- A resource lets no group start that uses it together with others, or alone (as it stands in `uses`, with its quotes).
update task_groups set held = :resource
where queue = :queue and held is null and (instr(uses, :together) > 0 or instr(uses, :alone) > 0);

-- name: groups_passed_over
-- row: Scalar
-- Whether others hold a group just now, so that claims pass over it (1). Here nobody does.
select 0 as value;

-- name: leased_of_kind
-- row: Scalar
-- How many tasks of a queue are leased, of one kind or of all ('').
select count(*) as value from lanes l cross join tasks t on t.lane = l.lane and t.state = 1
where l.queue = :queue and (:kind = '' or l.kind = :kind);

-- name: states_of_queue
-- row: LimitStateRow
-- The same as `queue_states`, for whoever only looks.
select * from limit_states where queue = :queue and resource = '' order by kind;

-- name: limit_state
-- row: LimitStateRow
-- How far one thing is used, and whether it is paused.
select * from limit_states where queue = :queue and resource = :resource and kind = :kind;

-- name: pause_starts
-- Nothing of it starts before an instant.
insert into limit_states (queue, resource, kind, paused_until, reason, due)
values (:queue, :resource, :kind, :paused_until, :reason, :paused_until)
on conflict (queue, resource, kind) do update set
  paused_until = excluded.paused_until, reason = excluded.reason, due = excluded.due;

-- name: end_pause
-- Time has come to look at what a limit or a pause has held back; a pause that was made longer goes on.
update limit_states set due = case when paused_until > :now then paused_until end,
  reason = case when paused_until > :now then reason end,
  paused_until = case when paused_until > :now then paused_until end
where queue = :queue and resource = :resource and kind = :kind;

-- name: held_back
-- row: Scalar
-- Whether ready tasks of a queue wait for a resource: how many groups, counted up to a bound.
select count(*) as value from (select 1 from task_groups where queue = :queue and held > '' limit :limit) found;

-- name: held_back_of
-- row: Scalar
-- How many tasks of a queue that could start by themselves may not, counted up to a bound: those of some kinds (a JSON
-- array; null: all), and those that wait for a resource.
select (select count(*) from (
    select 1 from lanes l cross join tasks t on t.lane = l.lane and t.state = 0 and t.due is null
    where l.queue = :queue and (:kinds is null or l.kind in (select value from json_each(:kinds))) limit :limit) k)
  + (select count(*) from (
    select 1 from task_groups g cross join lanes l on l.lane = g.lane
      cross join tasks t on t.lane = g.lane and t.uses = g.uses and t.priority = g.priority and t.state = 0
        and t.due is null and t.uses is not null
    where g.queue = :queue and g.held > '' and :kinds is not null
      and l.kind not in (select value from json_each(:kinds)) limit :limit) users) as value;
