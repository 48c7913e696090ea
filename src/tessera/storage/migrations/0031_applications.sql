-- The messages that were sent to a task, numbered from 1. A requeue moves them to the successor. Received messages stay,
-- so that their keys still deduplicate and a task that starts again from scratch gets them again.
create table task_messages (
  serial integer not null references tasks,
  number integer not null,
  mailbox text not null,
  key text not null,
  sent_at integer not null,
  is_received integer not null,
  value text collate "default" not null,
  primary key (serial, number)
) strict;
create unique index task_messages_by_key on task_messages (serial, key);
create index task_messages_by_mailbox on task_messages (serial, mailbox, number);
create index task_messages_unread on task_messages (serial, mailbox, number) where is_received = 0;

-- What a suspended task waits for, if that is a mailbox or its budget, as JSON (see waits/suspensions.py).
alter table task_waits add column awaited text collate "default";

-- The budget of a workflow. Each approval adds `usd` or `tokens` to what is allowed. `question_id` is the open request.
create table budgets (
  budget text not null primary key,
  usd real,
  tokens integer,
  allowed_usd real,
  allowed_tokens integer,
  spent_usd real not null,
  spent_tokens integer not null,
  question_id text
) strict, without rowid;
alter table tasks add column budget text;
create index tasks_of_budget on tasks (budget) where budget is not null;

-- The steps that count against a shared limit: those that are running, and those of the last minute.
create table permits (
  resource text not null,
  permit text not null,
  serial integer not null,
  attempt integer not null,
  started_at integer not null,
  ended_at integer,
  tokens integer,
  primary key (resource, permit)
) strict, without rowid;
create index permits_by_name on permits (permit);
alter table shared_limits add column tokens_per_minute integer;

-- A step's arguments as JSON, shortened and redacted for people to read.
alter table steps add column input text collate "default";
