-- The messages that were sent to a task, numbered from 1. A requeue moves them to the successor. Received messages stay,
-- so that their keys still deduplicate and a task that starts again from scratch gets them again.
create table task_messages (
  serial bigint not null,
  number bigint not null,
  mailbox text collate "C" not null,
  key text collate "C" not null,
  sent_at bigint not null,
  is_received bigint not null,
  value text not null,
  primary key (serial, number)
);
create unique index task_messages_by_key on task_messages (serial, key);
create index task_messages_by_mailbox on task_messages (serial, mailbox, number);
create index task_messages_unread on task_messages (serial, mailbox, number) where is_received = 0;

-- What a suspended task waits for, if that is a mailbox or its budget, as JSON (see waits/suspensions.py).
alter table task_waits add column awaited text;

-- The budget of a workflow. Each approval adds `usd` or `tokens` to what is allowed. `question_id` is the open request.
create table budgets (
  budget text collate "C" not null primary key,
  usd double precision,
  tokens bigint,
  allowed_usd double precision,
  allowed_tokens bigint,
  spent_usd double precision not null,
  spent_tokens bigint not null,
  question_id text collate "C"
);
alter table tasks add column budget text collate "C";
create index tasks_of_budget on tasks (budget) where budget is not null;

-- The steps that count against a shared limit: those that are running, and those of the last minute.
create table permits (
  resource text collate "C" not null,
  permit text collate "C" not null,
  serial bigint not null,
  attempt bigint not null,
  started_at bigint not null,
  ended_at bigint,
  tokens bigint,
  primary key (resource, permit)
);
create index permits_by_name on permits (permit);
alter table shared_limits add column tokens_per_minute bigint;

-- A step's arguments as JSON, shortened and redacted for people to read.
alter table steps add column input text;
