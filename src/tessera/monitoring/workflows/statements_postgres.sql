-- name: workflow_members
-- row: MemberRow
-- List up to `limit` tasks that are linked to `serials` (a JSON array), nearest first.
with recursive found (serial) as (
  select value::bigint from json_each(:serials)
  union select n.serial from found f join lateral (
    select unnest(array[t.parent, t.requeued_from]) as serial from tasks t where t.serial = f.serial
    union all select t.serial from tasks t where t.requeued_from = f.serial
    union all select d.dependency from task_deps d where d.dependent = f.serial
    union all select d.dependent from task_deps d where d.dependency = f.serial
    union all select t.serial from tasks t where t.parent = f.serial
  ) n on n.serial is not null
)
select t.serial, t.task_id, t.queue, l.kind, t.state, t.wait_reason, t.parent, t.requeued_from,
  t.children + t.dependencies as links, t.attempts, t.labels, t.created_at, t.updated_at,
  (select sum(j.cost_usd) from jobs j where j.serial = t.serial) as cost_usd,
  (select count(*) - count(j.cost_usd) from jobs j where j.serial = t.serial) as unpriced,
  case when t.state = 1 then (select q.question_id from questions q where q.serial = t.serial and q.is_withdrawn = 0
    and (q.park is null or q.wait_key is not null) and q.answered_at is null order by q.question limit 1) end as question_id
from (select serial, row_number() over () as place from (select serial from found limit :limit) nearest) f
  join tasks t on t.serial = f.serial join lanes l on l.lane = t.lane order by f.place;

-- name: transitions_of
-- row: TransitionRow
-- List the events of the tasks in `task_ids` (a JSON array) except heartbeats, among `searched` events in a range.
select task_id, at, type, worker, fencing_token,
  case when type = :released then cast(data as json) ->> 'waits_for' end as waits_for
from (select seq, task_id, at, type, worker, fencing_token, data from events where seq >= :first and seq < :until
      order by seq limit :searched) scanned
where type <> :heartbeat and task_id = any (array(select json_array_elements_text(cast(:task_ids as json))))
order by seq limit :limit;
