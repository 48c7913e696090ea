-- name: heads_to_win
-- row: TaskRow
-- Find the first ready task with any of the requirements in a JSON array. Skips the tasks in :tried and,
-- unless :contested is 1, tasks that have a claim in progress.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
  null::bigint as expires_at, null::bigint as hard_expires_at
from json_array_elements_text(cast(:requirements as json)) j (value)
  join lateral (
    select r.serial from tasks r where r.requirement = j.value::bigint and r.state = 0 and r.due is null
      and r.serial not in (select json_array_elements_text(cast(:tried as json))::bigint)
      and (cast(:contested as bigint) = 1 or not exists (
        select 1 from claims c where c.serial = r.serial and c.fencing_token = r.fencing_token + 1 and c.state = 0))
    order by r.priority desc, r.created_at, r.task_id limit 1) h on true
  join tasks t on t.serial = h.serial join lanes l on l.lane = t.lane
order by t.priority desc, t.created_at, t.task_id limit 1;

-- name: head_to_win
-- row: TaskRow
-- A faster form of `heads_to_win` for the common case of a single requirement.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null::bigint as claimed_at,
  null::bigint as expires_at, null::bigint as hard_expires_at
from (
    select r.serial from tasks r where r.requirement = :requirement and r.state = 0 and r.due is null
      and r.serial not in (select json_array_elements_text(cast(:tried as json))::bigint)
      and (cast(:contested as bigint) = 1 or not exists (
        select 1 from claims c where c.serial = r.serial and c.fencing_token = r.fencing_token + 1 and c.state = 0))
    order by r.priority desc, r.created_at, r.task_id limit 1) h
  join tasks t on t.serial = h.serial join lanes l on l.lane = t.lane;

-- name: topic_head
-- row: TopicRow
-- Read a local topic's head, the latest consensus time in any topic, and the store's id.
select t.sequence_number, t.running_hash, (select max(consensus_ns) from topics) as latest_ns,
  (select words from meta where name = 'store_id') as store_id
from (select 1 as one) o left join topics t on t.topic_id = :topic_id;

-- name: own_id
-- row: Text
-- Read the store's id.
select words as value from meta where name = 'store_id';

-- name: mirror_state
-- row: Text
-- Read what is recorded about a mirror node's failure, as JSON.
select words as value from meta where name = :name;
