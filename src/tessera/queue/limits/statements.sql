-- name: limits_of
-- row: Text
-- remembered until: define_limit, remove_limit, clear_limits
-- Get a queue's limits as a JSON array.
select json_group_array(json_array(kind, resource, at_once, per_minute)) as value from limits where queue = :queue;

-- name: limits_page
-- row: LimitRow
-- List the limits of a queue, then of its kinds, then of its resources.
select * from limits where queue = :queue order by resource, kind;

-- name: define_limit
-- Create or update the limit of a queue, a kind or a resource.
insert into limits (queue, kind, resource, at_once, per_minute)
values (:queue, :kind, :resource, :at_once, :per_minute)
on conflict (queue, kind, resource) do update set at_once = excluded.at_once, per_minute = excluded.per_minute;

-- name: remove_limit
-- Delete a limit.
delete from limits where queue = :queue and kind = :kind and resource = :resource;

-- name: limit_queue
-- Raise a queue's `limited` level. Claims check resources from level 1, the queue and its kinds from level 2, and
-- lock reservations at level 3.
update queues set limited = max(limited, :limited) where queue = :queue;

-- name: relax_queue
-- Lower `limited` from 2 to 1 if neither the queue nor any kind (rows without a `resource`) is limited or paused.
update queues set limited = 1
where queue = :queue and limited = 2
  and not exists (select 1 from limits l where l.queue = :queue and l.resource = '')
  and not exists (
    select 1 from limit_states s where s.queue = :queue and s.resource = '' and s.paused_until > :now);

-- name: add_limit_state
-- Create the usage row of a queue, kind or resource, unless it exists.
-- A recipient's row is locked (see `resources.py`).
insert into limit_states (queue, resource, kind, alone) values (:queue, :resource, :kind, {is_recipient(:resource)})
on conflict (queue, resource, kind) do nothing;

-- name: queue_states
-- row: LimitStateRow
-- Get the usage rows of a queue and its kinds. They exist for those that were ever limited.
select * from limit_states where queue = :queue and resource = '' order by kind;

-- name: resource_states
-- row: LimitStateRow
-- Get the usage rows of `resources` (a JSON array of names).
select s.* from json_each(:resources) j
  cross join limit_states s on s.queue = :queue and s.resource = j.value and s.kind = '' order by s.resource;

-- name: states_page
-- row: LimitStateRow
-- List a queue's resources that are in use or paused, by name. For a shared resource, any queue counts.
select * from limit_states s
where queue = :queue and resource > :after and not {is_recipient(resource)} and (leased > 0 or alone > 0 or paused_until > :now or (
  exists (select 1 from shared_limits l
    where l.resource in (s.resource, substr(s.resource, 1, length(l.resource) - 1) || '*'))
  and exists (select 1 from limit_states o
    where o.resource = s.resource and o.resource > '' and (o.leased > 0 or o.alone > 0 or o.paused_until > :now))))
order by resource, kind limit :limit;

-- name: save_limit_state
-- Save a usage row.
update limit_states set leased = :leased, alone = :alone, inside = :inside, started = :started,
  paused_until = :paused_until, reason = :reason, due = :due, more = :more
where queue = :queue and resource = :resource and kind = :kind;

-- name: free_resource
-- Subtract ended leases from a resource's usage. Set `more` if more groups wait than are reopened next.
update limit_states set leased = leased - :leased, alone = alone - :alone, inside = inside - :inside,
  more = (select count(*) > 4 from (
    select 1 from task_groups where queue = :queue and held = :resource and held > '' limit 5) g)
    or exists (select 1 from task_groups g where g.queue = :queue and g.held > :resource || '*' and g.held < :resource || '+' and g.held > '')
where queue = :queue and resource = :resource and kind = '';

-- name: resources_with_more
-- row: LimitStateRow
-- List the resources that may have spare capacity and hold a group with a priority higher than `above`.
select * from limit_states s indexed by limit_states_more
where queue = :queue and more = 1 and (
  select max((
    select g.priority from task_groups g where g.queue = s.queue and g.held = s.resource || k.column1 and g.held > ''
    order by g.priority desc limit 1))
  from (values (''), ('*!'), ('*/'), ('*+'), ('*~')) k) > :above
order by resource;

-- name: held_in_lanes
-- row: NamedRank
-- Get the rank of the first group held under each of `keys` (a JSON array) in `lanes` (a JSON array, or null for
-- all). The rank is null if there is no such group, and only the priority prefix if the key is not a waiting list.
select k.value as name, case when instr(k.value, '*') then (
    select g.rank from task_groups g where g.queue = :queue and g.held = k.value and g.held > '' and g.rank is not null
      and (:lanes is null or g.lane in (select value from json_each(:lanes))) order by g.rank limit 1)
  else (
    select printf('%04d', 1000 - g.priority) from task_groups g where g.queue = :queue and g.held = k.value and g.held > ''
      and (:lanes is null or g.lane in (select value from json_each(:lanes))) order by g.priority desc, g.turn, g.task_group limit 1) end as rank
from json_each(:keys) k;

-- name: look_again
-- Reopen the first groups that a resource holds, and the first groups of each of its waiting lists.
update task_groups set held = null where task_group in (
  select task_group from (
    select task_group from task_groups where queue = :queue and held = :resource and held > ''
    order by priority desc, turn, task_group limit :limit)
  union all
  select g.task_group from limit_states s cross join (values ('*!'), ('*/'), ('*+'), ('*~')) k
    cross join task_groups g on g.task_group in (
      select task_group from task_groups
      where queue = :queue and held = :resource || k.column1 and held > '' and rank is not null order by rank limit :limit)
  where s.queue = :queue and s.resource = :resource and s.kind = '' and s.more = 1);

-- name: reopen_held
-- Reopen the first groups held under a resource name, in `lanes` (a JSON array, or null for all).
update task_groups set held = null where task_group in (
  select task_group from task_groups g where queue = :queue and held = :key and held > ''
    and (:lanes is null or g.lane in (select value from json_each(:lanes)))
  order by priority desc, turn, task_group limit :limit);

-- name: reopen_line
-- Reopen the first groups of a waiting list up to a rank, in `lanes` (a JSON array, or null for all).
update task_groups set held = null where task_group in (
  select task_group from task_groups g where queue = :queue and held = :key and held > '' and rank <= :rank
    and (:lanes is null or g.lane in (select value from json_each(:lanes)))
  order by rank limit :limit);

-- name: flag_lines
-- Set `more` on each of `resources` (a sorted JSON array) that has a waiting list.
update limit_states set more = more or exists (
  select 1 from task_groups g where g.queue = :queue and g.held > limit_states.resource || '*' and g.held < limit_states.resource || '+' and g.held > '')
where queue = :queue and kind = '' and resource in (select value from json_each(:resources));

-- name: reopen_lines
-- Reopen the first groups of each waiting list of `resources` (a JSON array).
update task_groups set held = null where task_group in (
  select g.task_group from json_each(:resources) n cross join (values ('*!'), ('*/'), ('*+'), ('*~')) k
    cross join task_groups g on g.task_group in (
      select task_group from task_groups
      where queue = :queue and held = n.value || k.column1 and held > '' and rank is not null order by rank limit :limit));

-- name: recheck_lines
-- Mark each of a queue's resources that has a waiting list as due now.
update limit_states set due = :now where queue = :queue and kind = '' and resource in (
  select substr(held, 1, length(held) - 2) from task_groups
  where queue = :queue and held > '' and rank is not null and held like '%*_');

-- name: end_more
-- Record whether a resource still holds groups.
update limit_states set more = coalesce(
  (select 1 from task_groups where queue = :queue and held = :resource and held > '' limit 1),
  (select 1 from task_groups g where g.queue = :queue and g.held > :resource || '*' and g.held < :resource || '+' and g.held > '' limit 1), 0)
where queue = :queue and resource = :resource and kind = '';

-- name: limits_due
-- row: LimitStateRow
-- List a queue's usage rows that are due, for example because a pause or rate limit window has ended.
select * from limit_states where queue = :queue and due is not null and due <= :now order by due limit :limit;

-- name: open_groups
-- rows: as arrays
-- Create or reopen the group of a claimable task that uses resources.
insert into task_groups (queue, lane, priority, uses, turn)
select :queue, l.lane, :priority, :uses, :created_at
from given_rows j cross join lanes l where l.queue = :queue and l.kind = :kind and l.effect = :effect
on conflict (lane, priority, uses) do update set held = null;

-- name: open_all_groups
-- Reopen all held groups of a queue after a limit has changed. `resource` is always ''.
update task_groups set held = null where queue = :queue and held > :resource;

-- name: next_groups
-- row: GroupRow
-- Get the next open groups in `lanes` (a JSON array), by priority and then least recently served. `skip` is null or a
-- JSON array of [marked resource, rank]. Groups that use such a resource and rank later are omitted.
select g.task_group, g.lane, g.priority, g.uses, g.turn, (
    select printf('%04d%020d%s', 1000 - i.priority, i.created_at, i.task_id) from tasks i
    where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as head
from (
  select n.* from json_each(:lanes) j cross join task_groups n on n.task_group in (
    select task_group from task_groups o where lane = j.value and held is null and (:skip is null or not exists (
      select 1 from json_each(:skip) s
      where instr(',' || substr(o.uses, 2), s.value ->> 0) > 0 and (
        select printf('%04d%020d%s', 1000 - i.priority, i.created_at, i.task_id) from tasks i
        where i.lane = o.lane and i.uses = o.uses and i.priority = o.priority and i.state = 0 and i.due is null
          and i.uses is not null order by i.created_at, i.task_id limit 1) > s.value ->> 1))
    order by priority desc, turn, task_group limit :limit)
  order by n.priority desc, n.turn, n.task_group limit :limit) g
order by g.priority desc, g.turn, g.task_group;

-- name: first_in_groups
-- row: TaskRow
-- Get the first ready tasks of each of `groups` (a JSON array).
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
-- Get the first task of the next group in `lanes` (a JSON array), with its brief and the usage of its resources.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at, b.sha256, cast(b.brief as blob) as brief, b.traceparent, b.layout, g.task_group,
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
-- Add a started task to a resource's usage, unless that has changed. `due` is when more tasks may start.
update limit_states set leased = leased + :leased, alone = alone + :alone, inside = inside + :inside,
  started = :started, due = :due
where queue = :queue and resource = :resource and kind = '' and leased = :was_leased and alone = :was_alone
  and inside = :was_inside;

-- name: mark_group
-- Update a group after a claim. If it was served at `turn`, move it to the back of its lane. Close it if a resource
-- holds it or it has no ready task.
update task_groups set turn = case when :turn is null then turn else max(:turn, coalesce((
  select 1 + o.turn from task_groups o
  where o.lane = task_groups.lane and o.priority = task_groups.priority and o.held is null
  order by o.turn desc limit 1), 0)) end, held = case when (
  select 1 from tasks t where t.lane = task_groups.lane and t.uses = task_groups.uses
    and t.priority = task_groups.priority and t.state = 0 and t.due is null and t.uses is not null limit 1) is null
  then '' else :held end
where task_group = :task_group;

-- name: close_groups
-- Hold under `key` all open groups that use a marked resource and rank after `after`.
update task_groups as g set held = :key, rank = (
    select printf('%04d%020d%s', 1000 - i.priority, i.created_at, i.task_id) from tasks i
    where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1)
where lane in (select lane from lanes where queue = :queue) and held is null
  and instr(',' || substr(uses, 2), :needle) > 0 and (
    select printf('%04d%020d%s', 1000 - i.priority, i.created_at, i.task_id) from tasks i
    where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) > :after;

-- name: line_up_group
-- Put an open group in a waiting list, ranked by its first task.
update task_groups as g set held = :held, rank = (
    select printf('%04d%020d%s', 1000 - i.priority, i.created_at, i.task_id) from tasks i
    where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1)
where g.task_group = :task_group and g.held is null;

-- name: groups_passed_over
-- row: Scalar
-- Return 1 if claims skip a group that another transaction has locked. Always 0 without row locks.
select 0 as value;

-- name: leased_of_kind
-- row: Scalar
-- Count a queue's leased tasks of one kind, or of all kinds if `kind` is ''. Routed tasks do not count.
select count(*) as value from lanes l cross join tasks t on t.lane = l.lane and t.state = 1
where l.queue = :queue and t.own_uses is null and (:kind = '' or l.kind = :kind);

-- name: states_of_queue
-- row: LimitStateRow
-- Get the usage rows of a queue and its kinds, without locking them.
select * from limit_states where queue = :queue and resource = '' order by kind;

-- name: limit_state
-- row: LimitStateRow
-- Get the usage row of a queue, a kind or a resource.
select * from limit_states where queue = :queue and resource = :resource and kind = :kind;

-- name: pause_starts
-- Pause a queue, a kind or a resource until `paused_until`.
insert into limit_states (queue, resource, kind, paused_until, reason, due)
values (:queue, :resource, :kind, :paused_until, :reason, :paused_until)
on conflict (queue, resource, kind) do update set
  paused_until = excluded.paused_until, reason = excluded.reason, due = excluded.due;

-- name: end_pause
-- Clear a usage row's timer, unless its pause was extended. `paused_until` is kept, because a queue does not count as
-- stalled before that time.
update limit_states set due = case when paused_until > :now then paused_until end,
  reason = case when paused_until > :now then reason end
where queue = :queue and resource = :resource and kind = :kind;

-- name: held_back
-- row: Scalar
-- Count a queue's groups that are waiting for a resource, up to `limit`.
select count(*) as value from (select 1 from task_groups where queue = :queue and held > '' limit :limit) found;

-- name: open_groups_with_tasks
-- row: WaitingGroup
-- Get the first open groups in `lanes` (a JSON array) that have a ready task. For `skip`, see `next_groups`.
select g.task_group, g.lane, g.priority, g.uses, g.turn, (
    select printf('%04d%020d%s', 1000 - i.priority, i.created_at, i.task_id) from tasks i
    where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as head, (
    select case when i.not_before > i.updated_at then i.not_before else i.updated_at end from tasks i
    where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as since
from (
  select n.* from json_each(:lanes) j cross join task_groups n on n.task_group in (
    select task_group from task_groups o where lane = j.value and held is null and (
        select 1 from tasks i where i.lane = o.lane and i.uses = o.uses and i.priority = o.priority and i.state = 0
          and i.due is null and i.uses is not null order by i.created_at, i.task_id limit 1) = 1 and (:skip is null or not exists (
      select 1 from json_each(:skip) s
      where instr(',' || substr(o.uses, 2), s.value ->> 0) > 0 and (
        select printf('%04d%020d%s', 1000 - i.priority, i.created_at, i.task_id) from tasks i
        where i.lane = o.lane and i.uses = o.uses and i.priority = o.priority and i.state = 0 and i.due is null
          and i.uses is not null order by i.created_at, i.task_id limit 1) > s.value ->> 1))
    order by priority desc, turn, task_group limit :limit)
  order by n.priority desc, n.turn, n.task_group limit :limit) g;

-- name: held_groups_with_tasks
-- row: WaitingGroup
-- Get up to `limit` held groups in `lanes` (a JSON array) that have a ready task.
select g.task_group, g.lane, g.priority, g.uses, g.turn, (
    select printf('%04d%020d%s', 1000 - i.priority, i.created_at, i.task_id) from tasks i
    where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as head, (
    select case when i.not_before > i.updated_at then i.not_before else i.updated_at end from tasks i
    where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as since
from task_groups g
where g.queue = :queue and g.held > '' and g.lane in (select value from json_each(:lanes)) and (
        select 1 from tasks i where i.lane = g.lane and i.uses = g.uses and i.priority = g.priority and i.state = 0
          and i.due is null and i.uses is not null order by i.created_at, i.task_id limit 1) = 1
limit :limit;

-- name: tasks_held_back
-- row: Scalar
-- Count the claimable tasks in `lanes` (a JSON array), plus those after the given rank in `groups` (a JSON array of
-- [group, rank]). Each count stops at `limit`.
select (select count(*) from (
    select 1 from json_each(:lanes) j cross join tasks t on t.lane = j.value and t.state = 0 and t.due is null
    limit :limit) k)
  + (select count(*) from (
    select 1 from json_each(:groups) j cross join task_groups g on g.task_group = j.value ->> 0
      cross join tasks t on t.lane = g.lane and t.uses = g.uses and t.priority = g.priority and t.state = 0
        and t.due is null and t.uses is not null
    where printf('%04d%020d%s', 1000 - t.priority, t.created_at, t.task_id) > j.value ->> 1 limit :limit) users) as value;

-- name: states_named
-- row: LimitStateRow
-- Get the usage rows of `resources` (a JSON array of names), without locking them.
select s.* from json_each(:resources) j
  cross join limit_states s on s.queue = :queue and s.resource = j.value and s.kind = '';

-- name: lanes_of_queue
-- row: LaneRow
-- List a queue's lanes, each with a flag for lock requests and the expiry of its claim record.
select l.lane, l.kind, l.effect,
  coalesce((select 1 from lock_requests r where r.lane = l.lane order by r.marked limit 1), 0) as has_requests,
  (select s.due from limit_states s
   where s.queue = l.queue and s.resource = '*' || cast(l.lane as text) and s.kind = '') as claimed_until
from lanes l where l.queue = :queue;

-- name: note_lane_claimed
-- Record until when a lane counts as having a worker. `resource` is `*` followed by the lane's number.
insert into limit_states (queue, resource, kind, due) values (:queue, :resource, '', :due)
on conflict (queue, resource, kind) do update set due = excluded.due;

-- name: add_lock_requests
-- Insert lock requests for ready tasks. `requests` is a JSON array of [task id, marked resource].
insert into lock_requests (task_id, marked, lane, rank)
select t.task_id, j.value ->> 1, t.lane, printf('%04d%020d%s', 1000 - t.priority, t.created_at, t.task_id)
from json_each(:requests) j cross join tasks t on t.task_id = j.value ->> 0 where true
on conflict (task_id, marked) do update set lane = excluded.lane, rank = excluded.rank;

-- name: remove_lock_requests
-- Delete a lock request, if it exists.
delete from lock_requests where task_id = :task_id and marked = :marked;

-- name: first_lock_requests
-- row: NamedRank
-- Get the rank of the first lock request in `lanes` for each resource in `marked` (both JSON arrays), or null. Tasks
-- blocked by a paused resource are ignored.
select k.value as name, (select min(f.rank) from (select (
    select r.rank from lock_requests r cross join tasks t on t.task_id = r.task_id
    where r.lane = n.value and r.marked = k.value and t.state = 0 and t.due is null and not exists (
      select 1 from json_each(t.uses) u
        cross join limit_states s on s.queue = t.queue and s.resource = substr(u.value, 2) and s.kind = ''
      where (s.paused_until > :now or (exists (select 1 from shared_limits l
          where l.resource in (s.resource, substr(s.resource, 1, length(l.resource) - 1) || '*'))
        and exists (select 1 from limit_states p where p.resource = s.resource and p.resource > '' and p.paused_until > :now)))
      and (substr(u.value, 1, 1) = '+'
        or exists (select 1 from lock_requests o where o.task_id = r.task_id and o.marked = u.value)))
    order by r.rank limit 1) as rank
  from json_each(:lanes) n) f) as rank
from json_each(:marked) k;

-- name: ready_in_lane_since
-- row: Scalar
-- Get the time at which a lane's first claimable task without resources became ready, or null.
select (
  select case when not_before > updated_at then not_before else updated_at end from tasks
  where lane = :lane and state = 0 and due is null and uses is null
  order by priority desc, created_at, task_id limit 1) as value;

-- name: queues_active
-- row: Scalar
-- List the queues with an event of one of `types` (a JSON array) after `since`, among the last `limit` events.
select distinct e.queue as value from events e
where e.type in integers(:types) and e.seq > coalesce((
  select seq from events where seq > (select max(seq) from events) - :limit and at <= :since order by seq desc limit 1),
  (select max(seq) from events) - :limit);

-- name: resource_states_unless_locked
-- row: LimitStateRow
-- Get the usage rows of `resources` (a JSON array of names), skipping any that another transaction has locked.
select s.* from json_each(:resources) j
  cross join limit_states s on s.queue = :queue and s.resource = j.value and s.kind = '';

-- name: last_lease_deadline
-- row: LeaseDeadline
-- Get the latest deadline among a queue's leases.
select h.expires_at, (select t.app_attempts from tasks t where t.serial = h.serial) as app_attempts
from leases h where h.queue = :queue order by h.expires_at desc limit 1;

-- name: shared_rules
-- row: Text
-- remembered until: define_shared_limit, remove_shared_limit
-- Get the shared limits as a JSON array, in the format of `limits_of`.
select json_group_array(json_array('', resource, at_once, per_minute, tokens_per_minute)) as value from shared_limits;

-- name: shared_limits_page
-- row: SharedLimitRow
-- List the shared limits by name.
select * from shared_limits order by resource;

-- name: shared_limits_of_queue
-- row: SharedLimitRow
-- List the shared limits that match a resource which a queue has used, by name. `last` is the highest character.
select * from shared_limits l where (
  select 1 from limit_states s where s.queue = :queue and s.resource >= rtrim(l.resource, '*')
    and s.resource <= replace(l.resource, '*', :last) order by s.resource limit 1) = 1
order by resource;

-- name: define_shared_limit
-- Create or update a shared limit.
insert into shared_limits (resource, at_once, per_minute, tokens_per_minute)
values (:resource, :at_once, :per_minute, :tokens_per_minute)
on conflict (resource) do update
set at_once = excluded.at_once, per_minute = excluded.per_minute, tokens_per_minute = excluded.tokens_per_minute;

-- name: remove_shared_limit
-- Delete a shared limit.
delete from shared_limits where resource = :resource;

-- name: hold_shared_rules
-- row: Scalar
-- Take the lock on the definitions of shared limits (see `locking.py`). Has no effect without row locks.
select 0 as value;

-- name: shared_states
-- row: LimitStateRow
-- Get the usage rows of `resources` (a JSON array of names) in all queues, except rows that are unused.
select s.* from json_each(:resources) j
  cross join limit_states s indexed by limit_states_of_resource on s.resource = j.value and s.resource > ''
where s.leased > 0 or s.alone > 0 or s.started <> '[]' or s.paused_until > :now;

-- name: shared_in_use
-- row: Text
-- List the shared resources that are in use or paused in any queue, by name.
select distinct s.resource as value from limit_states s
where s.resource > :after and s.resource > '' and (s.leased > 0 or s.alone > 0 or s.paused_until > :now)
  and exists (select 1 from shared_limits l
    where l.resource in (s.resource, substr(s.resource, 1, length(l.resource) - 1) || '*'))
order by s.resource limit :limit;

-- name: queues_with_resource
-- row: QueueRow
-- List the queues that have used or paused a resource.
select q.* from limit_states s cross join queues q on q.queue = s.queue
where s.resource = :resource and s.resource > '' order by q.queue;

-- name: shared_turns
-- row: TurnsRow
-- Get the queues that wait for each of `resources` (a JSON array of names).
select t.* from json_each(:resources) j cross join shared_turns t on t.resource = j.value;

-- name: save_shared_turns
-- Save the queues that wait for a shared resource.
insert into shared_turns (resource, waiting) values (:resource, :waiting)
on conflict (resource) do update set waiting = excluded.waiting;

-- name: remove_shared_turns
-- Record that no queue waits for a shared resource.
delete from shared_turns where resource = :resource;

-- name: open_groups_everywhere
-- Reopen the held groups of all queues after a shared limit has changed. `queue` is always 0 and `resource` is ''.
update task_groups set held = null where queue > :queue and held > :resource and held > '';

-- name: budget_named
-- row: BudgetRow
-- Get a budget.
select * from budgets where budget = :budget;

-- name: budgets_among
-- row: BudgetRow
-- Get the budgets with the given ids (a JSON array).
select * from budgets where budget in texts(:ids);

-- name: budget_to_change
-- row: BudgetRow
-- Get a budget in order to change it, or to wait for a change.
select * from budgets where budget = :budget;

-- name: insert_budget
-- Create a budget of which nothing is spent.
insert into budgets (budget, usd, tokens, allowed_usd, allowed_tokens, spent_usd, spent_tokens)
values (:budget, :budget_usd, :budget_tokens, :budget_usd, :budget_tokens, 0, 0);

-- name: join_budget
-- Make a task count against a budget.
update tasks set budget = :budget where task_id = :task_id;

-- name: charge_budget
-- Add to what a workflow has spent. The total of tokens stays between 0 and the largest integer of JSON.
update budgets set spent_usd = spent_usd + :usd,
  spent_tokens = case when spent_tokens + :tokens < 0 then 0
    when spent_tokens + :tokens < 9007199254740991 then spent_tokens + :tokens else 9007199254740991 end,
  unpriced_tokens = case when unpriced_tokens + :unpriced < 0 then 0
    when unpriced_tokens + :unpriced < 9007199254740991 then unpriced_tokens + :unpriced else 9007199254740991 end
where budget = :budget;

-- name: charge_named_budgets
-- Charge the budgets of a task, its families, its labels and its queue. One whose period has ended at `time` starts again.
update budgets set period = max(period, substr(:time, 1, length(period))),
  allowed_usd = case when period < substr(:time, 1, length(period)) then usd else allowed_usd end,
  allowed_tokens = case when period < substr(:time, 1, length(period)) then tokens else allowed_tokens end,
  spent_usd = :usd + case when period < substr(:time, 1, length(period)) then 0 else spent_usd end,
  spent_tokens = max(0, min(9007199254740991,
    :tokens + case when period < substr(:time, 1, length(period)) then 0 else spent_tokens end)),
  unpriced_tokens = max(0, min(9007199254740991,
    :unpriced + case when period < substr(:time, 1, length(period)) then 0 else unpriced_tokens end))
where budget in (
  with recursive line (task_id, parent, queue) as (
    select task_id, parent, queue from tasks where serial = :serial
    union all
    select t.task_id, t.parent, t.queue from line l cross join tasks t on t.serial = l.parent and t.queue + 0 = l.queue),
  scopes (scope, name) as (
    select 'family', task_id from line
    union all select 'task', task_id from tasks where serial = :serial
    union all select 'label', label from task_labels where serial = :serial
    union all select 'queue', name from queues where queue = (select queue from tasks where serial = :serial)
    union all select 'queue', substr(name, 1, length(name) - length('.landing')) from queues
      where queue = (select queue from tasks where serial = :serial) and name like '%.landing')
  select b.budget from scopes s cross join budgets b on b.name = s.name and b.scope = s.scope);

-- name: named_budgets_page
-- row: BudgetRow
-- List the budgets of queues, tasks, families and labels.
select * from budgets where budget > :after and scope <> 'workflow' order by budget limit :limit;

-- name: insert_named_budget
-- Create the budget of a queue, task, family or label, unless it exists.
insert into budgets (budget, usd, tokens, allowed_usd, allowed_tokens, spent_usd, spent_tokens, scope, name, queue, period,
                     question_id, unpriced_tokens)
values (:budget, 0, 0, :allowed_usd, :allowed_tokens, :spent_usd, :spent_tokens, :scope, :name, :queue, :period,
        :question_id, :unpriced_tokens)
on conflict do nothing;

-- name: flag_budgets
-- Record that a queue, or one of its tasks, has a named budget.
update queues set has_budgets = 1 where queue = :queue and has_budgets = 0;

-- name: spending_of_queue
-- row: RecordedSpending
-- Add up the costs of a queue and its landing queue from the day number `day` on, including those of removed tasks.
select case when j.uncounted > 0 then j.usage else '{}' end as usage, count(*) as jobs, coalesce(sum(j.cost_usd), 0) as usd,
  coalesce(sum(case when j.uncounted = 0 then cast(j.counted_tokens as double precision) end), 0) as tokens,
  case when j.cost_usd is null then 1 else 0 end as is_unpriced, cast(max(j.updated_at) + sum(j.uncounted) as bigint) as revision
from queues q cross join lanes l on l.queue = q.queue cross join tasks t on t.lane = l.lane cross join jobs j on j.serial = t.serial
where q.name in (:name, :name || '.landing') and j.created_at >= :day * 86400000000
group by 1, 5
union all
select '{}', 0, coalesce(sum(cost_usd), 0), 0, 0, 0
from (select day, queue, worker, model, jobs, unpriced, cost_usd, '' as labels from removed_costs
  union all select day, queue, worker, model, jobs, unpriced, cost_usd, labels from removed_label_costs) c
where day >= :day and queue in (select queue from queues where name in (:name, :name || '.landing'));

-- name: spending_of_family
-- row: RecordedSpending
-- Add up the costs of a task and, if `scope` is 'family', of its descendants in the same queue.
with recursive family (serial, queue) as (
  select serial, queue from tasks where task_id = :name
  union all
  select t.serial, t.queue from family f cross join tasks t on t.parent = f.serial and t.queue + 0 = f.queue
  where :scope = 'family')
select case when j.uncounted > 0 then j.usage else '{}' end as usage, count(*) as jobs, coalesce(sum(j.cost_usd), 0) as usd,
  coalesce(sum(case when j.uncounted = 0 then cast(j.counted_tokens as double precision) end), 0) as tokens,
  case when j.cost_usd is null then 1 else 0 end as is_unpriced, cast(max(j.updated_at) + sum(j.uncounted) as bigint) as revision
from family f cross join jobs j on j.serial = f.serial group by 1, 5;

-- name: questions_of_family
-- row: Scalar
-- List the answered questions of the tasks in `spending_of_family` that may be about a budget.
with recursive family (serial, queue) as (
  select serial, queue from tasks where task_id = :name
  union all
  select t.serial, t.queue from family f cross join tasks t on t.parent = f.serial and t.queue + 0 = f.queue
  where :scope = 'family')
select q.question as value from family f cross join questions q on q.serial = f.serial
where q.answered_at is not null and coalesce(q.purpose, 'budget') = 'budget' order by 1;

-- name: questions_of_queue_budget
-- row: Scalar
-- List the questions about a queue's budget. Each has a task in `agent-limits` whose id starts with `prefix` and a colon.
select q.question as value from tasks t cross join questions q on q.serial = t.serial
where t.task_id > :prefix || ':' and t.task_id < :prefix || ':~'
  and t.queue + 0 = (select queue from queues where name = 'agent-limits') order by 1;

-- name: save_budget
-- Save what a budget allows, and its open question. If its period changes, nothing is spent.
update budgets set allowed_usd = :allowed_usd, allowed_tokens = :allowed_tokens, question_id = :question_id, period = :period,
  spent_usd = case when period = :period then spent_usd else 0 end,
  spent_tokens = case when period = :period then spent_tokens else 0 end,
  unpriced_tokens = case when period = :period then unpriced_tokens else 0 end
where budget = :budget and period <= :period;

-- name: task_of_open_question
-- row: Scalar
-- Get the serial of a question's task, if the question is unanswered and the task has not ended.
select q.serial as value from questions q cross join tasks t on t.serial = q.serial
where q.question_id = :question_id and q.answered_at is null and t.state < 3;

-- name: waiting_for_budget
-- row: Scalar
-- List the delayed tasks of a budget, or of one inside it, that are suspended with this value of `awaited`.
select t.serial as value from tasks t cross join task_waits w on w.serial = t.serial
where t.budget >= :budget and t.budget < {after_nested_budgets(:budget)} and t.state = 0 and t.due is not null and w.suspended_attempt = t.attempts
  and w.awaited = :awaited
order by t.serial;

-- name: contended_usage
-- row: PermitUsage
-- Count the permits of a resource, unless it has no pause, no line, and room for `wanted` more steps. A permit is running
-- until it is returned, or neither held nor under a live lease. Returned permits are read only for a rate limit.
-- If `wanted` is 0, the line is ignored, so a row means that the limit is paused or exceeded.
with clock as (select coalesce(server_now, :now) as now),
usage as materialized (
  select (select count(*) from permits p where p.resource = :resource and p.ended_at is null
      and (p.held_until > (select now from clock) or (
        select h.expires_at from tasks t cross join leases h on h.serial = t.serial
        where t.serial = p.serial and t.attempts = p.attempt) > (select now from clock))) as running,
    count(case when r.started_at > c.since then 1 end) as started,
    coalesce(min(case when r.started_at > c.since then r.started_at end), 0) as first_started_at,
    coalesce(min(case when r.ended_at > c.since then r.ended_at end), 0) as first_ended_at,
    coalesce(cast(round(avg(r.tokens)) as bigint), :assumed_tokens) as average_tokens,
    cast(coalesce(sum(case when r.ended_at > c.since then r.tokens end), 0) as bigint) as tokens,
    (select coalesce(max(s.paused_until), 0) from limit_states s where s.resource = :resource and s.resource > '') as paused_until
  from (select now - 60000000 as since from clock) c cross join permits r on r.resource = :resource
  where coalesce(cast(:per_minute as bigint), cast(:tokens_per_minute as bigint)) is not null)
select running, started, first_started_at, first_ended_at, average_tokens, tokens, paused_until from usage
where running + :wanted > :at_once or started + :wanted > :per_minute
  or (tokens + (running + :wanted) * coalesce(nullif(average_tokens, 0), 1) > :tokens_per_minute and tokens + running + :wanted > 1)
  or paused_until > (select now from clock)
  or (select 1 from places w where :wanted > 0 and w.resource = :resource and w.is_waiting = 1 and w.due_at + :call_us > (select now from clock) limit 1) = 1;

-- name: resources_of_permit
-- row: Text
-- List the resources for which a permit was already given.
select resource as value from permits where permit = :permit order by 1;

-- name: insert_permit
-- Give a step a permit for a resource.
insert into permits (resource, permit, serial, attempt, started_at, held_until)
values (:resource, :permit, :serial, :attempt, coalesce(server_now, :now), coalesce(server_now, :now) + :hold_us);

-- name: hold_permit
-- Keep a step's permits running, whether or not its lease has ended.
update permits set held_until = :held_until where permit = :permit and serial = :serial;

-- name: end_permit
-- Return a step's permits, and add to its tokens.
update permits set ended_at = coalesce(ended_at, coalesce(server_now, :now)), tokens = coalesce(tokens, 0) + :tokens
where permit = :permit and serial = :serial;

-- name: forget_permits
-- Delete the permits of a resource that have not been running for a minute. The last to end stays, as an estimate of tokens.
delete from permits where resource = :resource and permit in (
  select p.permit from permits p where p.resource = :resource and p.ended_at <= :since
    and p.ended_at < (select max(l.ended_at) from permits l where l.resource = :resource)
  union all
  select p.permit from permits p where p.resource = :resource and p.ended_at is null and coalesce(p.held_until, p.started_at) <= :since
    and not exists (select 1 from tasks t where t.serial = p.serial and t.attempts = p.attempt and t.state = 1));

-- name: line_front
-- row: Place
-- List the first unfinished tasks that wait for a resource, except those that have missed their call or are paused.
select w.resource, w.serial, w.permit, w.tenant, w.priority, w.turn, w.joined_at, w.due_at, w.is_waiting,
  case when t.state <> 1 then t.queue end as queued_in
from places w cross join tasks t on t.serial = w.serial
where w.resource = :resource and w.is_waiting = 1 and w.due_at + :call_us > coalesce(server_now, :now) and t.state < 3
  and {is_callable}
order by w.priority desc, w.turn, w.joined_at, w.serial limit :limit;

-- name: lines_of_queues
-- row: Text
-- List the resources for which tasks of `queues` (a JSON array) wait.
select distinct w.resource as value from places w
where w.is_waiting = 1 and (select t.queue from tasks t where t.serial = w.serial and t.state < 3) in integers(:queues) order by 1;

-- name: first_of_lanes
-- row: Place
-- List the first uncalled task of each lane in the lines for `resources` (a JSON array). A lane's tasks that use
-- `paused`, or that cannot run, are counted separately.
select w.resource, w.serial, w.permit, w.tenant, w.priority, w.turn, w.joined_at, w.due_at, w.is_waiting, w.queued_in
from (
  select n.resource, n.serial, n.permit, n.tenant, n.priority, n.turn, n.joined_at, n.due_at, n.is_waiting,
    case when t.state <> 1 then t.queue end as queued_in, row_number() over (
      partition by n.resource, t.lane, {is_callable},
        exists (select 1 from json_each(t.uses) j where substr(j.value, 2) = :paused)
      order by n.priority desc, n.turn, n.joined_at, n.serial) as position
  from places n cross join tasks t on t.serial = n.serial
  where n.resource in texts(:resources) and n.is_waiting = 1 and n.due_at + 0 > :now and t.state < 3) w
where w.position = 1 order by w.resource, w.serial;

-- name: places_of_task
-- row: Place
-- List a leased task's places in lines.
select w.resource, w.serial, w.permit, w.tenant, w.priority, w.turn, w.joined_at, w.due_at, w.is_waiting, null::bigint as queued_in
from places w where w.serial = (select serial from tasks where task_id = :task_id) order by w.resource;

-- name: last_turn_of_tenant
-- row: Scalar
-- Get the turn of a tenant's last unfinished task in a line.
select w.turn as value from places w cross join tasks t on t.serial = w.serial
where w.resource = :resource and w.tenant = :tenant and t.state < 3 order by w.turn desc limit 1;

-- name: save_place
-- Add a task to a line, or update its place.
insert into places (resource, serial, permit, tenant, priority, turn, joined_at, due_at, is_waiting)
values (:resource, :serial, :permit, :tenant, :priority, :turn, :joined_at, :due_at, :is_waiting)
on conflict (serial, resource) do update set permit = excluded.permit, due_at = excluded.due_at, is_waiting = excluded.is_waiting;

-- name: call_place
-- Record that a task's turn has come.
update places set due_at = :due_at where serial = :serial and resource = :resource;

-- name: call_next
-- Call the first uncalled task in the line for each resource of a permit that is about to be returned, and the first
-- that can run. If they differ, the former is claimed as soon as it can be.
update places set due_at = :now where (serial, resource) in (
  select case when wanted.column1 = 'first' then (
      select n.serial from places n cross join tasks u on u.serial = n.serial
      where n.resource = p.resource and n.is_waiting = 1 and n.due_at + 0 > coalesce(server_now, :now) and u.state < 3
      order by n.priority desc, n.turn, n.joined_at, n.serial limit 1)
    else (
      select n.serial from places n cross join tasks t on t.serial = n.serial
      where n.resource = p.resource and n.is_waiting = 1 and n.due_at + 0 > coalesce(server_now, :now) and t.state < 3
        and {is_callable}
      order by n.priority desc, n.turn, n.joined_at, n.serial limit 1) end, p.resource
  from permits p, (values ('first'), ('runnable')) wanted where p.permit = :permit and p.serial = :serial and p.ended_at is null);

-- name: queues_next_in_line
-- row: Scalar
-- List the queues of the tasks that `limit` runs of `call_next` would call for `permits`, except for leased tasks.
select c.queue as value from permits p cross join tasks c on c.serial in (
  select n.serial from places n cross join tasks t on t.serial = n.serial
  where n.resource = p.resource and n.is_waiting = 1 and n.due_at + 0 > :now and t.state < 3 and {is_callable}
  order by n.priority desc, n.turn, n.joined_at, n.serial limit :limit)
where p.permit in texts(:permits) and p.ended_at is null and c.state <> 1
union
select t.queue from permits p cross join tasks t on t.serial in (
  select n.serial from places n cross join tasks u on u.serial = n.serial
  where n.resource = p.resource and n.is_waiting = 1 and n.due_at + 0 > :now and u.state < 3
  order by n.priority desc, n.turn, n.joined_at, n.serial limit :limit)
where p.permit in texts(:permits) and p.ended_at is null and t.state <> 1;

-- name: called_sleepers
-- row: Scalar
-- List the tasks that `wake_called` would wake, so that PostgreSQL can lock them.
select w.serial as value from places w where w.due_at = :now and (
  select 1 from tasks t where t.serial = w.serial and t.due + 0 > :now
    and t.attempts = (select x.suspended_attempt from task_waits x where x.serial = t.serial and {awaits_limit(x.awaited)})) = 1;

-- name: wake_called
-- End the timers of the tasks that a limit has suspended, if they were just called. One that needs other rows to
-- change only becomes due, and the next claim does the rest.
update tasks set revision = revision + 1, not_before = null,
  due = case when state <> 0 or uses is not null then :now end
where serial in (select w.serial from places w where w.due_at = :now) and due + 0 > :now
  and attempts = (select x.suspended_attempt from task_waits x where x.serial = tasks.serial and {awaits_limit(x.awaited)});

-- name: places_due_between
-- row: Scalar
-- List the times between `after` and `before` at which a task is due in a line.
select due_at as value from places where serial = :serial and is_waiting = 1 and due_at + 0 > :after and due_at + 0 < :before;

-- name: leave_line
-- Delete a task's place in a line, and all places that were due before `due_at`.
delete from places where (serial = :serial and resource = :resource) or due_at < :due_at;

-- name: withdraw_place
-- Delete the places of a step that has ended without starting.
delete from places where serial = :serial and permit = :permit;

-- name: permit_counts
-- row: PermitCounts
-- Count the running steps and the waiting tasks of the busiest resources, in one queue or (for 0) in all.
select u.resource, count(case when u.is_waiting = 0 then 1 end) as running, count(case when u.is_waiting = 1 then 1 end) as waiting
from (
  select p.resource, t.queue, 0 as is_waiting from permits p cross join tasks t on t.serial = p.serial
  where p.ended_at is null and (p.held_until > :now or t.attempts = p.attempt and t.state = 1)
  union all
  select w.resource, t.queue, 1 from places w cross join tasks t on t.serial = w.serial
  where w.is_waiting = 1 and w.due_at > :overdue and t.state < 3) u
where u.queue = :queue or :queue = 0 group by u.resource order by count(*) desc, u.resource limit :limit;

-- name: budgets_to_review
-- row: Text
-- List the budgets of a task's workflows and labels that may be spent, and those of labels that have a question or no row yet.
-- `rtrim` shortens a path by one id.
with recursive paths (budget) as (
  select budget from tasks where task_id = :task_id
  union all select {parent_budget(budget)} from paths where {is_nested_budget(budget)})
select p.budget as value from paths p
where (select b.spent_usd + b.unpriced_tokens / 2500000.0 >= b.allowed_usd * 0.999999 or b.spent_tokens >= b.allowed_tokens
  from budgets b where b.budget = p.budget)
union all
select x.label from task_labels x
where x.serial = (select serial from tasks where task_id = :task_id) and (
  (select count(b.question_id) > 0 from budgets b where b.name = x.label and b.scope = 'label') or (
    select (
      select (b.spent_usd + b.unpriced_tokens / 2500000.0 >= (r.usd + b.allowed_usd) * 0.999999
        or b.spent_tokens >= r.tokens + b.allowed_tokens or b.spent_tokens = 9007199254740991) is true
      from budgets b where b.budget = 'label:' || x.label || ':' || r.per) is not false
    from budget_rules r where r.name in (x.label, substr(x.label, 1, instr(x.label, '=') - 1)) order by length(r.name) desc limit 1));

-- name: label_budgets
-- row: BudgetRow
-- Get the budgets of the labels in the JSON array `names`.
select * from budgets where name in texts(:names) and scope = 'label';

-- name: label_budgets_to_change
-- row: BudgetRow
-- Get the rows of `label_budgets` in order to change them, or to wait for a change.
select * from budgets where name in texts(:names) and scope = 'label';

-- name: budget_rules
-- row: BudgetRuleRow
-- Get the rules in the JSON array `names`.
select *, cast(usd as text) as usd_text from budget_rules where name in texts(:names);

-- name: has_budget_rules
-- row: Scalar
-- remembered until: save_budget_rule, remove_budget_rule
-- Get 1 if any label has a budget, or else 0.
select count(*) as value from (select 1 as one from budget_rules limit 1) found;

-- name: has_any_step
-- row: Scalar
-- Get 1 if a task has recorded a step, or else 0.
select count(*) as value from (select 1 as one from steps where serial = :serial limit 1) found;

-- name: budget_rules_page
-- row: BudgetRuleRow
-- List the rules for the budgets of labels.
select *, cast(usd as text) as usd_text from budget_rules where name > :after order by name limit :limit;

-- name: label_budget_names
-- row: Text
-- List the names of rules, and the labels that have a stored budget.
select name as value from (select name from budget_rules where name > :after order by name limit :limit) ruled
union
select name from (select distinct name from budgets where name > :after and scope = 'label' order by name limit :limit) used
order by 1 limit :limit;

-- name: save_budget_rule
-- Create or replace a rule.
insert into budget_rules (name, usd, tokens, per) values (:name, :usd, :tokens, :per)
on conflict (name) do update set usd = excluded.usd, tokens = excluded.tokens, per = excluded.per;

-- name: remove_budget_rule
-- Delete a rule. Its budgets are still charged, so they are correct if it is declared again.
delete from budget_rules where name = :name;

-- name: spending_of_label
-- row: RecordedSpending
-- Add up the costs of the label `name` from the day number `day` on, including those of removed tasks. `replace` is the
-- search for a substring that all engines have.
select case when j.uncounted > 0 then j.usage else '{}' end as usage, count(*) as jobs, coalesce(sum(j.cost_usd), 0) as usd,
  coalesce(sum(case when j.uncounted = 0 then cast(j.counted_tokens as double precision) end), 0) as tokens,
  case when j.cost_usd is null then 1 else 0 end as is_unpriced, cast(max(j.updated_at) + sum(j.uncounted) as bigint) as revision
from task_labels x cross join jobs j on j.serial = x.serial where x.label = :name and j.created_at >= :day * 86400000000
group by 1, 5
union all
select '{}', 0, coalesce(sum(cost_usd), 0), 0, 0, 0 from removed_label_costs
where day >= :day and replace(',' || labels || ',', ',' || :name || ',', '') <> ',' || labels || ',';

-- name: queues_of_label
-- row: Text
-- List the queues that have tasks with the label `name`.
select distinct q.name as value from lanes a cross join queues q on q.queue = a.queue
where (select 1 from task_labels x where x.label = :name and x.lane = a.lane limit 1) = 1;

-- name: waiting_for_label_budget
-- row: Scalar
-- List the delayed tasks that are suspended with this value of `awaited`, of the labels in a range that have a question.
select t.serial as value from budgets b cross join lanes a on true
  cross join task_labels x on x.label = b.name and x.lane = a.lane and x.state = 0
  cross join task_waits w on w.serial = x.serial cross join tasks t on t.serial = x.serial
where b.name >= :first and b.name <= :last and b.scope = 'label' and b.question_id is not null
  and t.due + 0 is not null and w.suspended_attempt = t.attempts and w.awaited = :awaited
group by t.serial order by t.serial;

-- name: pass_budget_questions
-- Move the open questions about labels' budgets from the tasks in `serials` (a JSON array) to other tasks that wait for them.
update questions set serial = h.serial, queue = h.queue, fencing_token = h.fencing_token
from (
  select a.question, t.serial, t.queue, t.fencing_token from (
    select q.question, (
      select x.serial from task_labels own cross join budgets b on b.name = own.label and b.scope = 'label' cross join lanes l on true
        cross join task_labels x on x.label = b.name and x.lane = l.lane and x.state = 0
        cross join task_waits w on w.serial = x.serial
      where own.serial = q.serial and b.question_id = q.question_id and w.awaited = :awaited
        and w.suspended_attempt = (select attempts from tasks where serial = x.serial)
        and x.serial not in integers(:serials) limit 1) as heir
    from questions q
    where q.serial in integers(:serials) and q.purpose = 'budget' and coalesce(q.answered_at, 0) = 0) a
  cross join tasks t on t.serial = a.heir) h
where questions.question = h.question;

-- name: next_ready_for
-- row: TaskRow
-- Get a recipient's next ready tasks in `lanes` (a JSON array). `key` comes from `recipients.index_key`.
-- A join with `lanes`, or a condition without `* 1`, would let PostgreSQL scan the tasks of all recipients by lane.
select t.*, (select l.kind from lanes l where l.lane = t.lane) as kind,
  (select l.effect from lanes l where l.lane = t.lane) as effect,
  null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
  null::bigint as expires_at, null::bigint as hard_expires_at
from tasks t
where t.queue = :queue and t.state = 0 and t.due is null and {has_recipient(t.uses)}
  and {recipient_key(t.uses)} = :key and t.lane * 1 in integers(:lanes)
order by t.priority desc, t.created_at, t.task_id limit :limit;

-- name: ready_by_recipient
-- row: RecipientCount
-- Count a queue's ready tasks that have a recipient and no delay.
select {recipient_key(uses)} as key, count(*) as tasks from tasks
where queue = :queue and state = 0 and due is null and {has_recipient(uses)} group by 1 order by 1;

-- name: unfinished_by_recipient
-- row: RecipientCount
-- Count a queue's unfinished tasks that have a recipient.
select {recipient_key(t.uses)} as key, count(*) as tasks
from lanes l cross join tasks t on t.lane = l.lane and t.state < 3
where l.queue = :queue and {has_recipient(coalesce(t.uses, ''))} group by 1 order by 1;

-- name: any_unaddressed
-- row: Scalar
-- Return a row if a queue has an unfinished task without a recipient.
select 1 as value from lanes l where l.queue = :queue and (
  select 1 from tasks t where t.lane = l.lane and t.state < 3 and {has_no_recipient(coalesce(t.uses, ''))} limit 1) = 1
limit 1;

-- name: locks_of_leases
-- row: HeldLocks
-- Get the resources of the leased tasks in `serials` (a JSON array).
select t.serial, t.task_id, t.queue, t.uses, h.key_id, h.expires_at
from json_each(:serials) j cross join tasks t on t.serial = j.value::bigint cross join leases h on h.serial = t.serial;

-- name: insert_held_locks
-- Keep the resources of a cancelled task.
insert into held_locks (task_id, serial, queue, uses, key_id, expires_at)
values (:task_id, :serial, :queue, :uses, :key_id, :expires_at);

-- name: held_locks_of
-- row: HeldLocks
-- Get the resources that a cancelled task still holds.
select serial, task_id, queue, uses, key_id, expires_at from held_locks where task_id = :task_id;

-- name: held_locks_due
-- row: HeldLocks
-- List a queue's cancelled tasks that hold resources, although their leases would have expired.
select serial, task_id, queue, uses, key_id, expires_at from held_locks
where queue = :queue and expires_at <= :now order by expires_at limit :limit;

-- name: delete_held_locks
-- Forget the resources of a cancelled task.
delete from held_locks where task_id = :task_id;
