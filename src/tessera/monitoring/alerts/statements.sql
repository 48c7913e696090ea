-- name: node_role
-- row: NodeRole
-- The node that holds a role, and when its lease expires.
select holder, expires_at from node_roles where role = :role;

-- name: take_node_role
-- Take or renew a role.
insert into node_roles (role, holder, expires_at) values (:role, :holder, :expires_at)
on conflict (role) do update set holder = excluded.holder, expires_at = excluded.expires_at;

-- name: leave_node_role
-- Give up a role.
delete from node_roles where role = :role and holder = :holder;

-- name: alerts_place
-- row: Scalar
-- The last event that has been scanned for dead tasks.
select value from meta where name = 'alerts_place';

-- name: log_reaches
-- row: Scalar
-- The sequence number of the last event in the next page after :after.
select max(seq) as value from (select seq from events where seq > :after order by seq limit :limit) e;

-- name: queues_in_log
-- row: QueueActivity
-- The time of the latest event per queue and type, for the given types (a JSON array of numbers) and range of
-- events.
select q.name as queue, e.type, max(e.at) as at
from events e join queues q on q.queue = e.queue
where e.seq > :after and e.seq <= :until and e.type in integers(:types)
group by q.name, e.type;

-- name: alerts_open
-- row: AlertRow
-- All open alerts, oldest first.
select a.* from alerts a where a.closed_at is null order by a.alert_id;

-- name: alerts_page
-- row: AlertRow
-- A page of open alerts, oldest first.
select a.* from alerts a where a.closed_at is null and a.alert_id > :after order by a.alert_id limit :limit;

-- name: alert_last_opened
-- row: Scalar
-- When the latest alert with a subject was opened, even if it is now closed.
select max(a.opened_at) as value from alerts a where a.subject = :subject;

-- name: alerts_ending
-- row: AlertRow
-- Closed alerts that still have a closing message to deliver.
select a.* from alerts a
where a.closed_at is not null and a.alert_id in (select m.alert_id from alert_messages m where m.is_over = 0)
order by a.alert_id;

-- name: alert_messages_going_on
-- row: AlertMessageRow
-- The delivery state of each alert and channel that may need more messages.
select m.* from alert_messages m where m.is_over = 0 order by m.alert_id, m.channel;

-- name: alert_states
-- row: AlertState
-- The closing times of the given alerts (a JSON array of ids).
select a.alert_id, a.closed_at from alerts a where a.alert_id in texts(:alert_ids);

-- name: alert_messages_of
-- row: AlertMessageRow
-- The delivery state of the given alerts (a JSON array of ids), by channel.
select m.* from alert_messages m where m.alert_id in texts(:alert_ids)
order by m.alert_id, m.channel;

-- name: alert_named
-- row: AlertRow
-- An alert by its id.
select a.* from alerts a where a.alert_id = :alert_id;

-- name: questions_to_tell
-- row: UnalertedQuestion
-- Open questions without an alert in the given queues (a JSON array of numbers), oldest first. A team's task that
-- is only blocked by another task asks nothing.
select q.question_id, q.serial, t.task_id, u.name as queue, q.park, q.worker, substr(q.text, 1, :chars) as text, q.asked_at,
  case when q.wait_key is null then t.due else q.expires_at end as due, q.answer_schema, q.wait_key, q.purpose, q.subject
from json_each(:queues) j cross join questions q on q.queue = j.value and q.answered_at is null and q.is_withdrawn = 0
  cross join tasks t on t.serial = q.serial cross join queues u on u.queue = q.queue
where t.state < 3 and not exists (select 1 from task_inputs i where i.serial = q.serial and i.park = q.park)
  and (q.expires_at is null or q.expires_at > :now)
  and not exists (
    select 1 from alerts a where a.subject = 'question ' || q.question_id
      and (a.closed_at is null or (a.opened_at >= t.created_at and a.outcome <> :withdrawn)))
  and coalesce(q.purpose, '') <> 'dependency'
order by q.question limit :limit;

-- name: questions_over
-- row: ClosedQuestion
-- Open alerts whose question was answered, was withdrawn or has expired, or whose park or task has ended.
select a.alert_id, q.answered_at, coalesce(q.answered_by, k.name, q.answer_key) as answered_by, t.state,
  case when q.expires_at <= :now then 0 else q.is_withdrawn end as is_withdrawn, q.closed_as
from alerts a cross join questions q on q.question_id = substr(a.subject, 10)
  cross join tasks t on t.serial = q.serial left join keys k on k.key_id = q.answer_key
where a.about = 'question' and a.closed_at is null and (q.answered_at is not null or t.state >= 3
  or q.is_withdrawn = 1 or q.expires_at <= :now
  or exists (select 1 from task_inputs i where i.serial = q.serial and i.park = q.park));

-- name: tasks_died
-- row: TaskDied
-- Tasks that were dead-lettered in a range of events and have not been requeued or dismissed since.
select t.serial, t.task_id, q.name as queue, t.last_error as error, e.at
from events e join tasks t on t.task_id = e.task_id join queues q on q.queue = t.queue
where e.seq > :after and e.seq <= :until and e.type = :dead_lettered and t.state = 4 and t.cancel_reason is null
  and not exists (select 1 from tasks r where r.requeued_from = t.serial)
order by e.seq;

-- name: handled_alert_tasks
-- row: HandledAlertTask
-- The dead tasks of open alerts that were dismissed or have ever been requeued.
select a.alert_id, m.serial, t.cancel_reason
from alerts a cross join alert_tasks m on m.alert_id = a.alert_id cross join tasks t on t.serial = m.serial
where a.about = 'dead' and a.closed_at is null
  and (t.cancel_reason is not null or exists (select 1 from tasks r where r.requeued_from = m.serial));

-- name: add_alert
-- Insert a new alert.
insert into alerts (alert_id, about, subject, details, opened_at)
values (:alert_id, :about, :subject, :details, :opened_at);

-- name: add_alert_task
-- Link a task to an alert.
insert into alert_tasks (alert_id, serial) values (:alert_id, :serial);

-- name: change_alert
-- Update the details of an open alert.
update alerts set details = :details where alert_id = :alert_id and closed_at is null;

-- name: close_alert
-- Close an alert.
update alerts set closed_at = :closed_at, outcome = :outcome where alert_id = :alert_id and closed_at is null;

-- name: put_alert_message
-- Save an alert's delivery state for one channel.
insert into alert_messages (alert_id, channel, sends, ends, sent_at, told_at, is_over)
values (:alert_id, :channel, :sends, :ends, :sent_at, :told_at, :is_over)
on conflict (alert_id, channel) do update set sends = excluded.sends, ends = excluded.ends,
  sent_at = excluded.sent_at, told_at = excluded.told_at, is_over = excluded.is_over;

-- name: alerts_of_tasks
-- row: AlertRow
-- The alerts about the given tasks (a JSON array of serials).
select a.* from alerts a where a.alert_id in (
  select m.alert_id from alert_tasks m where m.serial in integers(:serials))
order by a.alert_id;

-- name: rewrite_alert
-- Replace the details of an open or closed alert.
update alerts set details = :details where alert_id = :alert_id;

-- name: open_alert_sizes
-- row: AlertSize
-- The number of existing tasks that each open alert is about.
select a.alert_id, (select count(*) from alert_tasks m where m.alert_id = a.alert_id) as tasks
from alerts a where a.closed_at is null;

-- name: existing_tasks
-- row: Scalar
-- Those of the given tasks (a JSON array of serials) that still exist.
select serial as value from tasks where serial in integers(:serials) order by serial;

-- name: first_tasks_of_alert
-- row: TaskDied
-- The oldest tasks of an alert.
select t.serial, t.task_id, q.name as queue, t.last_error as error, t.updated_at as at
from alert_tasks m cross join tasks t on t.serial = m.serial cross join queues q on q.queue = t.queue
where m.alert_id = :alert_id order by m.serial limit :limit;
