-- name: questions_to_tell
-- row: UnalertedQuestion
-- Open questions without an alert in the given queues (a JSON array of numbers), oldest first. A team's task that
-- is only blocked by another task asks nothing.
select q.question_id, q.serial, t.task_id, u.name as queue, q.park, q.worker, substr(q.text, 1, :chars) as text, q.asked_at,
  case when q.wait_key is null then t.due else q.expires_at end as due, q.answer_schema, q.wait_key, q.purpose, q.subject
from questions q join tasks t on t.serial = q.serial join queues u on u.queue = q.queue
where q.queue = any (array(select json_array_elements_text(cast(:queues as json))::bigint)) and q.answered_at is null and q.is_withdrawn = 0
  and t.state < 3 and not exists (select 1 from task_inputs i where i.serial = q.serial and i.park = q.park)
  and (q.expires_at is null or q.expires_at > :now)
  and not exists (
    select 1 from alerts a where a.subject = 'question ' || q.question_id
      and (a.closed_at is null or (a.opened_at >= t.created_at and a.outcome <> :withdrawn)))
  and coalesce(q.purpose, '') <> 'dependency'
order by q.question limit :limit;

-- name: add_alert
-- rows: as arrays
-- Insert new alerts.
with changed as (
  insert into alerts (alert_id, about, subject, details, opened_at)
  select * from unnest(:alert_id::text[], :about::text[], :subject::text[], :details::text[], :opened_at::bigint[]) v)
select 1 as all_of_them;

-- name: add_alert_task
-- rows: as arrays
-- Link tasks to alerts.
with changed as (insert into alert_tasks (alert_id, serial) select * from unnest(:alert_id::text[], :serial::bigint[]) v)
select 1 as all_of_them;

-- name: change_alert
-- rows: as arrays
-- Update the details of open alerts.
with changed as (
  update alerts a set details = v.details from unnest(:alert_id::text[], :details::text[]) v (alert_id, details)
  where a.alert_id = v.alert_id collate "C" and a.closed_at is null
  returning 1)
select 1 / (count(*) = cardinality(:alert_id::text[]))::int as all_of_them from changed;

-- name: close_alert
-- rows: as arrays
-- Close open alerts.
with changed as (
  update alerts a set closed_at = v.closed_at, outcome = v.outcome
  from unnest(:alert_id::text[], :closed_at::bigint[], :outcome::text[]) v (alert_id, closed_at, outcome)
  where a.alert_id = v.alert_id collate "C" and a.closed_at is null
  returning 1)
select 1 / (count(*) = cardinality(:alert_id::text[]))::int as all_of_them from changed;

-- name: put_alert_message
-- rows: as arrays
-- Save the delivery state of alerts, by channel.
with changed as (
  insert into alert_messages (alert_id, channel, sends, ends, sent_at, told_at, is_over)
  select * from unnest(:alert_id::text[], :channel::text[], :sends::bigint[], :ends::bigint[], :sent_at::bigint[],
    :told_at::bigint[], :is_over::bigint[]) v
  on conflict (alert_id, channel) do update set sends = excluded.sends, ends = excluded.ends,
    sent_at = excluded.sent_at, told_at = excluded.told_at, is_over = excluded.is_over)
select 1 as all_of_them;
