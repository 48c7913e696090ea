-- Alerts, their tasks, and their delivery state per channel.
create table alerts (
  alert_id text collate "C" primary key,
  about text collate "C" not null,
  subject text collate "C" not null,
  details text not null,
  opened_at bigint not null,
  closed_at bigint,
  outcome text
);
create index alerts_by_subject on alerts (subject, closed_at);
create index alerts_open on alerts (alert_id) where closed_at is null;

create table alert_tasks (
  alert_id text collate "C" not null,
  serial bigint not null,
  primary key (alert_id, serial)
);

create table alert_messages (
  alert_id text collate "C" not null,
  channel text collate "C" not null,
  sends bigint not null,
  ends bigint not null,
  sent_at bigint,
  told_at bigint,
  is_over bigint not null,
  primary key (alert_id, channel)
);
create index alert_messages_going_on on alert_messages (alert_id, channel) where is_over = 0;

-- Leader election: the node that holds each singleton role, and when its term expires.
create table node_roles (
  role text collate "C" primary key,
  holder text not null,
  expires_at bigint not null
) with (fillfactor = 50);
