-- The shared migration of the same name explains the columns and the steps.

create table lock_requests (
  task_id text collate "C" not null,
  marked text collate "C" not null,
  lane bigint not null,
  rank text collate "C" not null,
  primary key (task_id, marked)
);
create index lock_requests_in_order on lock_requests (lane, marked, rank);

alter table task_groups add column rank text collate "C";
create index task_groups_in_line on task_groups (queue, held, rank) where held > '' and rank is not null;

-- An index entry holds about 2,700 bytes, and the resources of a task may be longer. Statements say `lane + 0`,
-- because with stale statistics the planner would otherwise read the whole lane through `tasks_in_lane`.
alter table task_groups drop constraint task_groups_lane_priority_uses_key;
create unique index task_groups_by_uses on task_groups (lane, priority, md5(uses));
drop index tasks_ready_in_group;
create index tasks_ready_in_group on tasks ((lane + 0), md5(uses), priority, created_at, task_id)
  where state = 0 and due is null and uses is not null;

insert into lock_requests (task_id, marked, lane, rank)
select t.task_id, u.value, t.lane, lpad((1000 - t.priority)::text, 4, '0') || lpad(t.created_at::text, 20, '0') || t.task_id
from tasks t, json_array_elements_text(t.uses::json) u (value)
where t.state = 0 and t.due is null and t.uses is not null and left(u.value, 1) <> '+';

update queues set limited = 3 where queue in (select queue from tasks where uses like '["!%');

create function pg_temp.remarked(uses text) returns text language sql as $$
  select '[' || string_agg(to_json(m.marked)::text, ',' order by m.marked collate "C") || ']' from (
    select '/' || coalesce(nullif(rtrim(substr(u.value, 2, n - 2), '/'), ''), substr(u.value, 2, n - 2))
    from json_array_elements_text(uses::json) u (value), generate_series(3, length(u.value)) n
    where left(u.value, 1) = '+' and substr(u.value, n, 1) = '/'
    union
    select json_array_elements_text(uses::json)) m (marked)
$$;
update tasks set uses = pg_temp.remarked(uses) where uses like '%"+%/%';
update task_groups set uses = pg_temp.remarked(uses) where uses like '%"+%/%';
drop function pg_temp.remarked;

insert into limit_states (queue, resource, kind, inside)
select t.queue, substr(u.value, 2), '', count(*)
from leases h join tasks t on t.serial = h.serial, json_array_elements_text(t.uses::json) u (value)
where left(u.value, 1) = '/' group by t.queue, u.value
on conflict (queue, resource, kind) do update set inside = excluded.inside;

update task_groups set held = null where held > '' and queue in (select queue from queues where limited = 3);

-- Groups of one batch have the same turn, and are reopened in the order of their numbers.
drop index task_groups_held;
create index task_groups_held on task_groups (queue, held, priority desc, turn, task_group) where held > '';
