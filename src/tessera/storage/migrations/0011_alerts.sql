-- Alerts, such as an unanswered question, tasks that died of one cause, or a stalled queue. `subject` identifies the
-- problem, for deduplication. `details` is a JSON object with the message's content, and `outcome` is how the alert
-- ended.
create table alerts (
  alert_id text primary key,
  about text not null,
  subject text not null,
  details text collate "default" not null,
  opened_at integer not null,
  closed_at integer,
  outcome text collate "default"
) strict;
create index alerts_by_subject on alerts (subject, closed_at);
create index alerts_open on alerts (alert_id) where closed_at is null;

-- The tasks that an alert is about.
create table alert_tasks (
  alert_id text not null references alerts,
  serial integer not null references tasks,
  primary key (alert_id, serial)
) strict, without rowid;

-- An alert's delivery state per channel. `sends` and `ends` count alert and resolution messages before they are sent,
-- so a message that may have arrived is never resent as the first. `sent_at` is when the last one was sent, or null
-- if it definitely did not arrive. `told_at` is when the channel last accepted one. `is_over` is 1 when nothing is
-- left to send.
create table alert_messages (
  alert_id text not null references alerts,
  channel text not null,
  sends integer not null,
  ends integer not null,
  sent_at integer,
  told_at integer,
  is_over integer not null,
  primary key (alert_id, channel)
) strict, without rowid;
create index alert_messages_going_on on alert_messages (alert_id, channel) where is_over = 0;

-- Leader election: the node that holds each singleton role, and when its term expires.
create table node_roles (
  role text primary key,
  holder text collate "default" not null,
  expires_at integer not null
) strict with (fillfactor = 50);
