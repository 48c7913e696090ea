-- name: add_alert
-- rows: as arrays
-- Insert new alerts.
insert into alerts (alert_id, about, subject, details, opened_at)
select :alert_id, :about, :subject, :details, :opened_at from given_rows j;

-- name: add_alert_task
-- rows: as arrays
-- Link tasks to alerts.
insert into alert_tasks (alert_id, serial) select :alert_id, :serial from given_rows j;

-- name: change_alert
-- rows: as arrays
-- Update the details of open alerts.
update alerts set details = :details from given_rows j where alerts.alert_id = :alert_id and alerts.closed_at is null;

-- name: close_alert
-- rows: as arrays
-- Close open alerts.
update alerts set closed_at = :closed_at, outcome = :outcome
from given_rows j where alerts.alert_id = :alert_id and alerts.closed_at is null;

-- name: put_alert_message
-- rows: as arrays
-- Save the delivery state of alerts, by channel.
insert into alert_messages (alert_id, channel, sends, ends, sent_at, told_at, is_over)
select :alert_id, :channel, :sends, :ends, :sent_at, :told_at, :is_over from given_rows j where true
on conflict (alert_id, channel) do update set sends = excluded.sends, ends = excluded.ends,
  sent_at = excluded.sent_at, told_at = excluded.told_at, is_over = excluded.is_over;
