-- name: add_limit_state
-- rows: as arrays
-- Create the usage row of a queue, kind or resource, unless it exists. `on conflict` alone would wait for its writers.
-- A recipient's row is locked (see `resources.py`).
with added as (
  insert into limit_states (queue, resource, kind, alone)
  select distinct queue, resource, kind, ({is_recipient(resource)})::int
  from unnest(:queue::bigint[], :resource::text[], :kind::text[]) v (queue, resource, kind)
  where (select 1 from limit_states s where s.queue = v.queue and s.resource = v.resource and s.kind = v.kind) is null
  order by 1, 2, 3
  on conflict (queue, resource, kind) do nothing)
select 1 as all_of_them;

-- name: queue_states
-- row: LimitStateRow
-- Get the usage rows of a queue and its kinds. They exist for those that were ever limited. The row locks serialize
-- claims.
select * from limit_states where queue = :queue and resource = '' order by kind for no key update;

-- name: limits_due
-- row: LimitStateRow
-- Lock and list a queue's usage rows that are due. Skips locked rows, because they are not read in key order.
select * from limit_states where queue = :queue and due is not null and due <= :now order by due limit :limit
for no key update skip locked;

-- name: resource_states
-- row: LimitStateRow
-- Get the usage rows of `resources` (a JSON array of names). The row locks serialize claims, and are taken in order
-- because the names are sorted. The lateral join forces a lookup by key, whatever the planner's statistics say.
select s.* from json_array_elements_text(cast(:resources as json)) j (value) join lateral (
  select * from limit_states where queue = :queue and resource = j.value and kind = '' for no key update) s on true;

-- name: free_resource
-- rows: as arrays
-- Subtract ended leases from a resource's usage. Set `more` if more groups wait than are reopened next.
with changed as (
  update limit_states s set leased = s.leased - v.leased, alone = s.alone - v.alone, inside = s.inside - v.inside,
    more = ((select count(*) > 4 from (
      select from task_groups g where g.queue = v.queue and g.held = v.resource and g.held > '' limit 5) g)
      or (select 1 from task_groups g where g.queue = v.queue and g.held > v.resource || '*' and g.held < v.resource || '+' and g.held > ''
          limit 1) is not null)::int
  from unnest(:queue::bigint[], :resource::text[], :leased::bigint[], :alone::bigint[], :inside::bigint[])
    v (queue, resource, leased, alone, inside)
  where s.queue = v.queue and s.resource = v.resource collate "C" and s.kind = ''
  returning 1)
select 1 / (count(*) = cardinality(:queue::bigint[]))::int as all_of_them from changed;

-- name: held_in_lanes
-- row: NamedRank
-- Get the rank of the first group held under each of `keys` (a JSON array) in `lanes` (a JSON array, or null for
-- all). The rank is null if there is no such group, and only the priority prefix if the key is not a waiting list.
select k.value as name, case when strpos(k.value, '*') > 0 then (
    select g.rank from task_groups g where g.queue = :queue and g.held = k.value and g.held > '' and g.rank is not null
      and (cast(:lanes as text) is null or g.lane in (select json_array_elements_text(cast(:lanes as json))::bigint))
    order by g.rank limit 1)
  else (
    select lpad((1000 - g.priority)::text, 4, '0') from task_groups g where g.queue = :queue and g.held = k.value and g.held > ''
      and (cast(:lanes as text) is null or g.lane in (select json_array_elements_text(cast(:lanes as json))::bigint))
    order by g.priority desc, g.turn, g.task_group limit 1) end as rank
from json_array_elements_text(cast(:keys as json)) k (value);

-- name: look_again
-- rows: as arrays
-- Reopen the first groups that a resource holds, and the first groups of each of its waiting lists. Set `more` if a group
-- stays held. Locked groups are skipped, and their lock's owner may not examine them: a claim keeps the lock of a group
-- that was closed after the claim's snapshot was taken.
with freed as (
  select * from unnest(:queue::bigint[], :resource::text[], :limit::bigint[]) v (queue, resource, most)),
reopened as (
  update task_groups set held = null where task_group = any (array(
    select g.task_group from freed v join lateral (
      select task_group from task_groups where queue = v.queue and held = v.resource collate "C" and held > ''
      order by priority desc, turn, task_group limit v.most for no key update skip locked) g on true) || array(
    select g.task_group from freed v join (values ('*!'), ('*/'), ('*+'), ('*~')) k (mark) on true
      join lateral (
        select task_group from task_groups
        where queue = v.queue and held = (v.resource || k.mark) collate "C" and held > '' and rank is not null
        order by rank limit v.most for no key update skip locked) g on true
    where (select s.more from limit_states s where s.queue = v.queue and s.resource = v.resource collate "C" and s.kind = '') = 1))
  returning task_group),
flagged as (
  update limit_states set more = 1 where ctid = any (array(
    select (select s.ctid from limit_states s
      where s.queue = v.queue and s.resource = v.resource collate "C" and s.kind = '' and s.more + 0 = 0)
    from freed v where coalesce(
      (select 1 from task_groups g where g.queue = v.queue and g.held = v.resource collate "C" and g.held > ''
         and g.task_group not in (select task_group from reopened) limit 1),
      (select 1 from task_groups g where g.queue = v.queue and g.held > (v.resource || '*') collate "C"
         and g.held < (v.resource || '+') collate "C" and g.held > '' limit 1)) = 1)))
select 1 as all_of_them;

-- name: reopen_held
-- Reopen the first groups held under a resource name, in `lanes` (a JSON array, or null for all).
update task_groups set held = null where task_group = any (array(
  select task_group from task_groups g where queue = :queue and held = :key and held > ''
    and (cast(:lanes as text) is null or g.lane in (select json_array_elements_text(cast(:lanes as json))::bigint))
  order by priority desc, turn, task_group limit :limit for no key update skip locked));

-- name: reopen_line
-- Reopen the first groups of a waiting list up to a rank, in `lanes` (a JSON array, or null for all).
update task_groups set held = null where task_group = any (array(
  select task_group from task_groups g where queue = :queue and held = :key and held > '' and rank <= :rank
    and (cast(:lanes as text) is null or g.lane in (select json_array_elements_text(cast(:lanes as json))::bigint))
  order by rank limit :limit for no key update skip locked));

-- name: flag_lines
-- Set `more` on each of `resources` (a sorted JSON array) that has a waiting list. Locks the rows. If it has to wait for
-- a row, it only locks that row.
update limit_states set more = coalesce((
  select 1 from task_groups g where g.queue = :queue and g.held > limit_states.resource || '*' and g.held < limit_states.resource || '+' and g.held > ''
  limit 1), more)
where ctid = any (array(
  select s.ctid from json_array_elements_text(cast(:resources as json)) j (value) join lateral (
    select ctid from limit_states where queue = :queue and resource = j.value and kind = '' for no key update) s on true));

-- name: reopen_lines
-- Reopen the first groups of each waiting list of `resources` (a JSON array).
update task_groups set held = null where task_group = any (array(
  select g.task_group from json_array_elements_text(cast(:resources as json)) n (value)
    join (values ('*!'), ('*/'), ('*+'), ('*~')) k (mark) on true
    join lateral (
      select task_group from task_groups
      where queue = :queue and held = n.value || k.mark and held > '' and rank is not null
      order by rank limit :limit for no key update skip locked) g on true));

-- name: recheck_lines
-- Mark each of a queue's resources that has a waiting list as due now.
update limit_states set due = :now where queue = :queue and kind = '' and resource = any (array(
  select distinct left(held, -2) from task_groups
  where queue = :queue and held > '' and rank is not null and held like '%*_'));

-- name: open_groups
-- rows: as arrays
-- Create or reopen the group of a claimable task that uses resources.
with changed as (
  insert into task_groups (queue, lane, priority, uses, turn)
  select v.queue, l.lane, v.priority, v.uses, v.created_at
  from unnest(:queue::bigint[], :kind::text[], :effect::smallint[], :priority::bigint[], :uses::text[],
    :created_at::bigint[]) v (queue, kind, effect, priority, uses, created_at)
    join lanes l on l.queue = v.queue and l.kind = v.kind collate "C" and l.effect = v.effect
  order by l.lane, v.priority, v.uses
  on conflict (lane, priority, md5(uses)) do update set held = null
  returning 1)
select 1 / (count(*) = cardinality(:queue::bigint[]))::int as all_of_them from changed;

-- name: next_groups
-- row: GroupRow
-- Get the next open groups in `lanes` (a JSON array), by priority and then least recently served. `skip` is null or a
-- JSON array of [marked resource, rank]. Groups that use such a resource and rank later are omitted.
select g.task_group, g.lane, g.priority, g.uses, g.turn, (
    select lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id from tasks i
    where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as head
from (
  select n.* from json_array_elements_text(cast(:lanes as json)) j (value) join lateral (
    select * from task_groups o where lane = j.value::bigint and held is null and (cast(:skip as text) is null or not exists (
      select from json_array_elements(cast(:skip as json)) s (value)
      where strpos(',' || substr(o.uses, 2), s.value ->> 0) > 0 and (
        select lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id from tasks i
        where i.lane + 0 = o.lane and (md5(i.uses), i.uses) = (md5(o.uses), o.uses) and i.priority = o.priority and i.state = 0 and i.due is null
          and i.uses is not null order by i.created_at, i.task_id limit 1) > s.value ->> 1))
    order by priority desc, turn, task_group limit :limit for no key update of o skip locked) n on true
  order by n.priority desc, n.turn, n.task_group limit :limit) g
order by g.priority desc, g.turn, g.task_group;

-- name: first_in_groups
-- row: ReadyRow
-- Get the first ready tasks of each of `groups` (a JSON array). Includes briefs, and skips locked tasks.
select r.*, b.sha256, convert_to(b.brief, 'UTF8') as brief, b.traceparent, b.layout
from (
  select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
    null::bigint as expires_at, null::bigint as hard_expires_at
  from json_array_elements_text(cast(:groups as json)) j (value) join task_groups g on g.task_group = j.value::bigint
    join lateral (
      select * from tasks i where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0
        and i.due is null and i.uses is not null
      order by i.created_at, i.task_id limit :limit for no key update skip locked) t on true
    join lanes l on l.lane = t.lane
) r left join briefs b on b.serial = r.serial
order by r.priority desc, r.created_at, r.task_id;

-- name: mark_group
-- rows: as arrays
-- Update a group after a claim. If it was served at `turn`, move it to the back of its lane. Close it if a resource
-- holds it or it has no ready task.
with changed as (
  update task_groups g set turn = case when v.turn is null then g.turn else greatest(v.turn, (
    select 1 + o.turn from task_groups o where o.lane = g.lane and o.priority = g.priority and o.held is null
    order by o.turn desc limit 1)) end, held = case when (
    select 1 from tasks t where t.lane + 0 = g.lane and (md5(t.uses), t.uses) = (md5(g.uses), g.uses) and t.priority = g.priority and t.state = 0
      and t.due is null and t.uses is not null limit 1) is null then '' else v.held end
  from unnest(:turn::bigint[], :held::text[], :task_group::bigint[]) v (turn, held, task_group)
  where g.task_group = v.task_group
  returning 1)
select 1 / (count(*) = cardinality(:task_group::bigint[]))::int as all_of_them from changed;

-- name: groups_passed_over
-- row: Scalar
-- Return 1 if a claim that found nothing skipped a group in `lanes` that another transaction has locked. `seen` is a
-- JSON array of the groups that this transaction has read. For `skip`, see `next_groups`.
select count(*) as value from (
  select from json_array_elements_text(cast(:lanes as json)) j (value)
    join lateral (
      select task_group from task_groups o where lane = j.value::bigint and held is null and (cast(:skip as text) is null or not exists (
      select from json_array_elements(cast(:skip as json)) s (value)
      where strpos(',' || substr(o.uses, 2), s.value ->> 0) > 0 and (
        select lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id from tasks i
        where i.lane + 0 = o.lane and (md5(i.uses), i.uses) = (md5(o.uses), o.uses) and i.priority = o.priority and i.state = 0 and i.due is null
          and i.uses is not null order by i.created_at, i.task_id limit 1) > s.value ->> 1))
      order by priority desc, turn, task_group limit json_array_length(cast(:seen as json)) + 1) g
    on g.task_group not in (select json_array_elements_text(cast(:seen as json))::bigint) limit 1) p;

-- name: close_groups
-- Hold under `key` all open groups that use a marked resource and rank after `after`. Skips locked groups, which a
-- claim is already examining.
update task_groups g set held = :key, rank = (
    select lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id from tasks i
    where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1)
where task_group = any (array(
  select task_group from task_groups o
  where lane = any (array(select lane from lanes where queue = :queue)) and held is null
    and strpos(',' || substr(uses, 2), :needle) > 0 and (
    select lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id from tasks i
    where i.lane + 0 = o.lane and (md5(i.uses), i.uses) = (md5(o.uses), o.uses) and i.priority = o.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) > :after
  for no key update of o skip locked));

-- name: line_up_group
-- rows: as arrays
-- Put an open group in a waiting list, ranked by its first task. `num_nulls` is used because `held is null` would scan
-- the index of open groups.
with changed as (
  update task_groups g set held = v.held, rank = (
    select lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id from tasks i
    where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0
      and i.due is null and i.uses is not null order by i.created_at, i.task_id limit 1)
  from unnest(:held::text[], :task_group::bigint[]) v (held, task_group)
  where g.task_group = v.task_group and num_nulls(g.held) = 1)
select 1 as all_of_them;

-- name: limit_state
-- row: LimitStateRow
-- Get the usage row of a queue, a kind or a resource. The row lock serializes operations.
select * from limit_states where queue = :queue and resource = :resource and kind = :kind for no key update;

-- name: open_groups_with_tasks
-- row: WaitingGroup
-- Get the first open groups in `lanes` (a JSON array) that have a ready task. For `skip`, see `next_groups`.
select g.task_group, g.lane, g.priority, g.uses, g.turn, (
    select lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id from tasks i
    where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as head, (
    select case when i.not_before > i.updated_at then i.not_before else i.updated_at end from tasks i
    where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as since
from (
  select n.* from json_array_elements_text(cast(:lanes as json)) j (value) join lateral (
    select * from task_groups o where lane = j.value::bigint and held is null and (
        select 1 from tasks i where i.lane + 0 = o.lane and (md5(i.uses), i.uses) = (md5(o.uses), o.uses) and i.priority = o.priority and i.state = 0
          and i.due is null and i.uses is not null order by i.created_at, i.task_id limit 1) = 1 and (cast(:skip as text) is null or not exists (
      select from json_array_elements(cast(:skip as json)) s (value)
      where strpos(',' || substr(o.uses, 2), s.value ->> 0) > 0 and (
        select lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id from tasks i
        where i.lane + 0 = o.lane and (md5(i.uses), i.uses) = (md5(o.uses), o.uses) and i.priority = o.priority and i.state = 0 and i.due is null
          and i.uses is not null order by i.created_at, i.task_id limit 1) > s.value ->> 1))
    order by priority desc, turn, task_group limit :limit) n on true
  order by n.priority desc, n.turn, n.task_group limit :limit) g;

-- name: held_groups_with_tasks
-- row: WaitingGroup
-- Get up to `limit` held groups in `lanes` (a JSON array) that have a ready task.
select g.task_group, g.lane, g.priority, g.uses, g.turn, (
    select lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id from tasks i
    where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as head, (
    select case when i.not_before > i.updated_at then i.not_before else i.updated_at end from tasks i
    where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0 and i.due is null
      and i.uses is not null order by i.created_at, i.task_id limit 1) as since
from task_groups g
where g.queue = :queue and g.held > '' and g.lane in (select json_array_elements_text(cast(:lanes as json))::bigint)
  and (
        select 1 from tasks i where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0
          and i.due is null and i.uses is not null order by i.created_at, i.task_id limit 1) = 1
limit :limit;

-- name: tasks_held_back
-- row: Scalar
-- Count the claimable tasks in `lanes` (a JSON array), plus those after the given rank in `groups` (a JSON array of
-- [group, rank]). Each count stops at `limit`.
select (select count(*) from (
    select from json_array_elements_text(cast(:lanes as json)) j (value)
      join lateral (select from tasks where lane = j.value::bigint and state = 0 and due is null limit :limit) t on true
    limit :limit) k)
  + (select count(*) from (
    select from json_array_elements(cast(:groups as json)) j (value)
      join lateral (select * from task_groups where task_group = (j.value ->> 0)::bigint limit 1) g on true
      join lateral (
        select from tasks i where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0
          and i.due is null and i.uses is not null
          and lpad((1000 - i.priority)::text, 4, '0') || lpad(i.created_at::text, 20, '0') || i.task_id > j.value ->> 1
        order by i.created_at, i.task_id limit :limit) t on true
    limit :limit) users) as value;

-- name: states_named
-- row: LimitStateRow
-- Get the usage rows of `resources` (a JSON array of names), without locking them.
select s.* from json_array_elements_text(cast(:resources as json)) j (value) join lateral (
  select * from limit_states where queue = :queue and resource = j.value and kind = '' limit 1) s on true;

-- name: limit_queue
-- Raise a queue's `limited` level. Claims check resources from level 1, the queue and its kinds from level 2, and
-- lock reservations at level 3.
update queues set limited = greatest(limited, :limited) where queue = :queue;

-- name: next_grouped
-- row: GroupedRow
-- Get the first task of the next group in `lanes` (a JSON array), with its brief and the usage of its resources.
select r.*, b.sha256, convert_to(b.brief, 'UTF8') as brief, b.traceparent, b.layout, g.task_group,
  coalesce((
    select (o.priority > t.priority or (o.priority = t.priority and o.created_at < t.created_at))::int from tasks o
    where o.queue = :queue and o.state = 0 and o.due is null and o.uses is null
    order by o.priority desc, o.created_at, o.task_id limit 1), 0) as is_second,
  (select json_agg(json_build_array(s.queue, s.resource, s.kind, s.leased, s.alone, s.inside, s.started,
     s.paused_until, s.reason, s.due, s.more))::text
   from (select distinct substr(u, 2) collate "C" as name from json_array_elements_text(g.uses::json) u order by 1) n
     join lateral (
       select * from limit_states where queue = g.queue and resource = n.name and kind = '' for no key update skip locked) s on true
  ) as states
from (
  select n.* from json_array_elements_text(cast(:lanes as json)) j (value)
    join lateral (
      select * from task_groups where lane = j.value::bigint and held is null
      order by priority desc, turn, task_group limit 1 for no key update skip locked) n on true
  order by n.priority desc, n.turn, n.task_group limit 1) g
  join lateral (
    select * from tasks i where i.lane + 0 = g.lane and (md5(i.uses), i.uses) = (md5(g.uses), g.uses) and i.priority = g.priority and i.state = 0
      and i.due is null and i.uses is not null
    order by i.created_at, i.task_id limit 1 for no key update skip locked) t on true
  join lateral (
    select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
      null::bigint as expires_at, null::bigint as hard_expires_at
    from lanes l where l.lane = t.lane) r on true
  left join briefs b on b.serial = t.serial;

-- name: add_lock_requests
-- Insert lock requests for ready tasks. `requests` is a JSON array of [task id, marked resource].
insert into lock_requests (task_id, marked, lane, rank)
select t.task_id, j.value ->> 1, t.lane, lpad((1000 - t.priority)::text, 4, '0') || lpad(t.created_at::text, 20, '0') || t.task_id
from json_array_elements(cast(:requests as json)) j (value)
  join lateral (select * from tasks where task_id = j.value ->> 0 limit 1) t on true
on conflict (task_id, marked) do update set lane = excluded.lane, rank = excluded.rank;

-- name: remove_lock_requests
-- rows: as arrays
-- Delete a lock request, if it exists.
with removed as (
  delete from lock_requests where ctid = any (array(
    select (select ctid from lock_requests where task_id = v.task_id and marked = v.marked)
    from unnest(:task_id::text[], :marked::text[]) v (task_id, marked))))
select 1 as all_of_them;

-- name: first_lock_requests
-- row: NamedRank
-- Get the rank of the first lock request in `lanes` for each resource in `marked` (both JSON arrays), or null. Tasks
-- blocked by a paused resource are ignored.
select k.value as name, (
  select min(f.rank) from json_array_elements_text(cast(:lanes as json)) n (value) join lateral (
    select r.rank from lock_requests r
    where r.lane = n.value::bigint and r.marked = k.value and (
      select t.state = 0 and t.due is null and not exists (
        select from json_array_elements_text(t.uses::json) u (value)
        where (select case when exists (select 1 from shared_limits l
          where l.resource in (s.resource, substr(s.resource, 1, length(l.resource) - 1) || '*'))
                 then (select max(p.paused_until) from limit_states p where p.resource = s.resource and p.resource > '')
                 else s.paused_until end
               from limit_states s
               where s.queue = t.queue and s.resource = substr(u.value, 2) and s.kind = '') > :now
          and (left(u.value, 1) = '+'
            or (select true from lock_requests o where o.task_id = r.task_id and o.marked = u.value)))
      from tasks t where t.task_id = r.task_id)
    order by r.rank limit 1) f on true) as rank
from json_array_elements_text(cast(:marked as json)) k (value);

-- name: groups_wrong
-- row: ProblemRow
-- List ready tasks that no claim can find, because their group is missing or marked as empty.
select 'task ' || t.task_id as thing, 'is ready, but cannot be claimed because its task group is missing or marked empty' as says
from tasks t
where t.state = 0 and t.due is null and t.uses is not null and {has_no_recipient(t.uses)} and (
  select coalesce(g.held <> '', true) from task_groups g where g.lane = t.lane and g.priority = t.priority
    and (md5(g.uses), g.uses) = (md5(t.uses), t.uses)) is not true;

-- name: resource_states_unless_locked
-- row: LimitStateRow
-- Get the usage rows of `resources` (a JSON array of names), skipping any that another transaction has locked. Locks
-- the rows that it returns.
select s.* from json_array_elements_text(cast(:resources as json)) j (value) join lateral (
  select * from limit_states where queue = :queue and resource = j.value and kind = ''
  for no key update skip locked) s on true;

-- name: shared_states
-- row: LimitStateRow
-- Get the usage rows of `resources` (a JSON array of names) in all queues, except rows that are unused.
select s.* from json_array_elements_text(cast(:resources as json)) j (value) join lateral (
  select * from limit_states where resource = j.value and resource > ''
    and (leased > 0 or alone > 0 or started <> '[]' or paused_until > :now) offset 0) s on true;

-- name: shared_turns
-- row: TurnsRow
-- Get the queues that wait for each of `resources` (a JSON array of names).
select t.* from json_array_elements_text(cast(:resources as json)) j (value) join lateral (
  select * from shared_turns where resource = j.value limit 1) t on true;

-- name: ready_in_lane_since
-- row: Scalar
-- Get the time at which a lane's first claimable task without resources became ready, or null. For `between`, see
-- `next_ready_in_lanes`.
select (
  select greatest(not_before, updated_at) from tasks
  where lane between :lane and :lane and state = 0 and due is null and uses is null
  order by lane, priority desc, created_at, task_id limit 1) as value;

-- name: charge_named_budgets
-- Charge the budgets of a task, its families, its labels and its queue. One whose period has ended at `time` starts again.
update budgets set period = greatest(period, substr(clock.time, 1, length(period))),
  allowed_usd = case when period < substr(clock.time, 1, length(period)) then usd else allowed_usd end,
  allowed_tokens = case when period < substr(clock.time, 1, length(period)) then tokens else allowed_tokens end,
  spent_usd = :usd + case when period < substr(clock.time, 1, length(period)) then 0 else spent_usd end,
  spent_tokens = greatest(0, least(9007199254740991,
    :tokens + case when period < substr(clock.time, 1, length(period)) then 0 else spent_tokens end)),
  unpriced_tokens = greatest(0, least(9007199254740991,
    :unpriced + case when period < substr(clock.time, 1, length(period)) then 0 else unpriced_tokens end))
from (select coalesce(to_char(to_timestamp(server_now / 1000000) at time zone 'UTC', 'YYYY-MM-DD'), :time) as time) clock
where budget = any (array(
  with recursive line (task_id, parent, queue) as (
    select task_id, parent, queue from tasks where serial = :serial
    union all
    select t.task_id, t.parent, t.queue from line l join tasks t on t.serial = l.parent and t.queue + 0 = l.queue),
  scopes (scope, name) as (
    select 'family', task_id from line
    union all select 'task', task_id from tasks where serial = :serial
    union all select 'label', label from task_labels where serial = :serial
    union all select 'queue', name from queues where queue = (select queue from tasks where serial = :serial)
    union all select 'queue', substr(name, 1, length(name) - length('.landing')) from queues
      where queue = (select queue from tasks where serial = :serial) and name like '%.landing')
  select b.budget from scopes s join budgets b on b.name = s.name and b.scope = s.scope));

-- name: forget_permits
-- Delete the permits of a resource that have not been running for a minute. The last to end stays, as an estimate of tokens.
delete from permits where ctid = any (array(
  select p.ctid from permits p where p.resource = :resource and p.ended_at <= :since
    and p.ended_at < (select max(l.ended_at) from permits l where l.resource = :resource)
  union all
  select p.ctid from permits p where p.resource = :resource and p.ended_at is null and coalesce(p.held_until, p.started_at) <= :since
    and (select t.attempts = p.attempt and t.state = 1 from tasks t where t.serial = p.serial) is not true));

-- name: call_place
-- Record that a task's turn has come.
update places set due_at = :due_at where serial = :serial and resource = :resource
returning pg_notify(current_setting('tessera.channel'), json_build_object('node', '', 'called', permit)::text);

-- name: call_next
-- Call the first uncalled task in the line for each resource of a permit that is about to be returned, and the first
-- that can run. While a called task is late, also call the first that has a lease, which may take that one's turn. On
-- other engines, it polls.
-- A task is late from `LATE_SECONDS` until `CALL_SECONDS` after its call.
update places set due_at = coalesce(server_now, :now) where ctid = any (array(
  select (select n.ctid from places n join tasks u on u.serial = n.serial
    where n.resource = p.resource and n.is_waiting = 1 and n.due_at + 0 > coalesce(server_now, :now) and u.state < 3
      and (u.state = 1 or not wanted.needs_lease)
    order by n.priority desc, n.turn, n.joined_at, n.serial limit 1)
  from permits p, (values (false), (true)) wanted (needs_lease)
  where p.permit = :permit and p.serial = :serial and p.ended_at is null and (not wanted.needs_lease or (
    select true from places l where l.due_at between coalesce(server_now, :now) - 5000000 and coalesce(server_now, :now) - 1000000
      and l.resource || '' = p.resource and l.is_waiting = 1 limit 1))
  union all
  select (select n.ctid from places n join tasks t on t.serial = n.serial
    where n.resource = p.resource and n.is_waiting = 1 and n.due_at + 0 > coalesce(server_now, :now) and t.state < 3
      and {is_callable}
    order by n.priority desc, n.turn, n.joined_at, n.serial limit 1)
  from permits p where p.permit = :permit and p.serial = :serial and p.ended_at is null))
returning pg_notify(current_setting('tessera.channel'), json_build_object('node', '', 'called', permit)::text);

-- name: queues_next_in_line
-- row: Scalar
-- List nothing, because `wake_called` notifies the queues itself.
select 0::bigint as value where false and :permits::text is null and coalesce(server_now, :now) < :limit::bigint;

-- name: wake_called
-- End the timers of the tasks that a limit has suspended, if they were just called. One that needs other rows to
-- change only becomes due, and the next claim does the rest.
-- If one is locked, this fails as a conflict: waiting could deadlock, and skipping it would lose the call.
update tasks set revision = revision + 1, not_before = null,
  due = case when state <> 0 or uses is not null then coalesce(server_now, :now) end
where serial = any (array(
  with asleep as materialized (
    select t.serial, t.revision from tasks t
    where t.serial = any (array(select w.serial from places w where w.due_at = coalesce(server_now, :now)))
      and coalesce(t.due, 0) > coalesce(server_now, :now)
      and t.attempts = (select x.suspended_attempt from task_waits x where x.serial = t.serial and {awaits_limit(x.awaited)}))
  select a.serial from asleep a where 1 / coalesce((
    select 1 from tasks t where t.serial = a.serial and t.revision = a.revision for no key update skip locked), 0) = 1))
returning pg_notify(current_setting('tessera.channel'),
  json_build_object('node', '', 'tasks', 1, 'ready', array(select q.name from queues q where q.queue = tasks.queue))::text);

-- name: leave_line
-- Delete a task's place in a line, and the places that were due before `due_at`, unless they are locked.
delete from places where ctid = any (array(select ctid from places where serial = :serial and resource = :resource)
  || array(select ctid from places where due_at < :due_at for update skip locked));
