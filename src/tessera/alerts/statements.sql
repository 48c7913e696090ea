-- name: node_role
-- row: NodeRole
-- Who does what one of several nodes does for all of them, and until when.
select holder, expires_at from node_roles where role = :role;

-- name: take_node_role
-- Be the one who does it.
insert into node_roles (role, holder, expires_at) values (:role, :holder, :expires_at)
on conflict (role) do update set holder = excluded.holder, expires_at = excluded.expires_at;

-- name: leave_node_role
-- Let another node do it.
delete from node_roles where role = :role and holder = :holder;

-- name: alerts_place
-- row: Scalar
-- Up to which line the log has been looked through for tasks that died.
select value from meta where name = 'alerts_place';

-- name: log_reaches
-- row: Scalar
-- The last of so many lines of the log after a number.
select max(seq) as value from (select seq from events where seq > :after order by seq limit :limit) e;

-- name: queues_in_log
-- row: QueueInLog
-- When something of some types (a JSON array of numbers) last happened in each queue, in a stretch of the log.
select q.name as queue, e.type, max(e.at) as at
from events e join queues q on q.queue = e.queue
where e.seq > :after and e.seq <= :until and e.type in (select value from json_each(:types))
group by q.name, e.type;

-- name: alerts_open
-- row: AlertRow
-- Every alert that is not over, in their order.
select a.* from alerts a where a.closed_at is null order by a.alert_id;

-- name: alerts_page
-- row: AlertRow
-- A page of them.
select a.* from alerts a where a.closed_at is null and a.alert_id > :after order by a.alert_id limit :limit;

-- name: alert_last_opened
-- row: Scalar
-- When people were last told of a thing, whatever came of that.
select max(a.opened_at) as value from alerts a where a.subject = :subject;

-- name: alerts_ending
-- row: AlertRow
-- Alerts that are over, while a channel may still have to be told so.
select a.* from alerts a
where a.closed_at is not null and a.alert_id in (select m.alert_id from alert_messages m where m.is_over = 0)
order by a.alert_id;

-- name: alert_messages_going_on
-- row: AlertMessageRow
-- What each channel has been sent of those.
select m.* from alert_messages m where m.is_over = 0 order by m.alert_id, m.channel;

-- name: alert_states
-- row: AlertState
-- Whether some alerts (a JSON array of ids) are closed.
select a.alert_id, a.closed_at from alerts a where a.alert_id in (select value from json_each(:alert_ids));

-- name: alert_messages_of
-- row: AlertMessageRow
-- The delivery state of some alerts (a JSON array of ids), by channel.
select m.* from alert_messages m where m.alert_id in (select value from json_each(:alert_ids))
order by m.alert_id, m.channel;

-- name: alert_named
-- row: AlertRow
-- One alert.
select a.* from alerts a where a.alert_id = :alert_id;

-- name: questions_to_tell
-- row: QuestionToTell
-- Questions about tasks of some queues (a JSON array of numbers) that nobody has answered or was told of, oldest first.
select q.question_id, q.serial, t.task_id, u.name as queue, q.park, q.worker, substr(q.text, 1, :chars) as text, q.asked_at,
  t.due, q.answer_schema
from json_each(:queues) j cross join questions q on q.queue = j.value and q.answered_at is null
  cross join tasks t on t.serial = q.serial cross join queues u on u.queue = q.queue
where t.state < 3 and not exists (select 1 from task_inputs i where i.serial = q.serial and i.park = q.park)
  and not exists (select 1 from alerts a where a.subject = 'question ' || q.question_id)
order by q.question limit :limit;

-- name: questions_over
-- row: QuestionOver
-- Questions that people were told of and that wait no more: answered, or their park or their task has ended.
select a.alert_id, q.answered_at, coalesce(q.answered_by, k.name, q.answer_key) as answered_by, t.state
from alerts a cross join questions q on q.question_id = substr(a.subject, 10)
  cross join tasks t on t.serial = q.serial left join keys k on k.key_id = q.answer_key
where a.about = 'question' and a.closed_at is null and (q.answered_at is not null or t.state >= 3
  or exists (select 1 from task_inputs i where i.serial = q.serial and i.park = q.park));

-- name: tasks_died
-- row: TaskDied
-- Tasks that died in a stretch of the log and were neither requeued nor dismissed since.
select t.serial, t.task_id, q.name as queue, t.last_error as error, e.at
from events e join tasks t on t.task_id = e.task_id join queues q on q.queue = t.queue
where e.seq > :after and e.seq <= :until and e.type = :dead_lettered and t.state = 4 and t.cancel_reason is null
  and not exists (select 1 from tasks r where r.requeued_from = t.serial)
order by e.seq;

-- name: handled_alert_tasks
-- row: HandledAlertTask
-- The tasks of open alerts about dead tasks that were dismissed or have ever been requeued.
select a.alert_id, m.serial, t.cancel_reason
from alerts a cross join alert_tasks m on m.alert_id = a.alert_id cross join tasks t on t.serial = m.serial
where a.about = 'dead' and a.closed_at is null
  and (t.cancel_reason is not null or exists (select 1 from tasks r where r.requeued_from = m.serial));

-- name: add_alert
-- Something that people are told of from now on.
insert into alerts (alert_id, about, subject, details, opened_at)
values (:alert_id, :about, :subject, :details, :opened_at);

-- name: add_alert_task
-- A task that it is about.
insert into alert_tasks (alert_id, serial) values (:alert_id, :serial);

-- name: change_alert
-- There is more to say of it.
update alerts set details = :details where alert_id = :alert_id and closed_at is null;

-- name: close_alert
-- It is over.
update alerts set closed_at = :closed_at, outcome = :outcome where alert_id = :alert_id and closed_at is null;

-- name: put_alert_message
-- What a channel has been sent of an alert.
insert into alert_messages (alert_id, channel, sends, ends, sent_at, told_at, is_over)
values (:alert_id, :channel, :sends, :ends, :sent_at, :told_at, :is_over)
on conflict (alert_id, channel) do update set sends = excluded.sends, ends = excluded.ends,
  sent_at = excluded.sent_at, told_at = excluded.told_at, is_over = excluded.is_over;
