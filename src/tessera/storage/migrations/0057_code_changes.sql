-- Null unless the task is routed to another worker's address. Then its own `uses`, or `[]` (see queue/state/routes.py).
alter table tasks add column own_uses text;

-- 1: in this queue, the worker claims only the tasks for its addresses.
alter table workers add column only_addressed integer not null default 0;

-- The state of a coding task (see changes/change.py). It has no row before its first event.
create table code_changes (
  serial integer primary key references tasks,
  change_id text not null,
  phase text not null,
  round integer not null,
  commit_id text,
  ending text,
  -- For a competing attempt, the id of the first attempt.
  contest text,
  -- Set when the attempt is picked, to its task's `parks`. The pick ends when that task has to wait for a person.
  picked_parks integer,
  -- The other fields, as JSON.
  details text not null
) strict;
create index code_changes_in_contest on code_changes (contest) where contest is not null;

-- What the agent and the merge worker have left behind in each round. The tokens are those of the leases that reported.
create table code_rounds (
  serial integer not null references tasks,
  number integer not null,
  task_id text not null,
  worker text,
  key_id text,
  agent_token integer,
  landing_token integer,
  submitted_at integer,
  ended_at integer,
  cause text,
  why text,
  agent text,
  landing text,
  output text,
  primary key (serial, number)
) strict;
