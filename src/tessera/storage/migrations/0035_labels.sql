-- A task's labels, in the format of core/text/label_text.py.
alter table tasks add column labels text;

-- One row for each label of a task, as KEY=VALUE, with a copy of the task's lane and state (see queue/state/label_index.py).
create table task_labels (
  serial integer not null references tasks,
  label text not null,
  lane integer not null,
  state integer not null,
  primary key (serial, label)
) strict, without rowid;
create index tasks_by_label on task_labels (label, lane, state, serial);

-- The amounts of the budgets of labels. `name` is KEY=VALUE, or KEY for each value that has no rule of its own.
create table budget_rules (
  name text not null primary key,
  usd real,
  tokens integer,
  per text not null
) strict, without rowid;

-- The daily costs of removed tasks with labels. `removed_costs` has those of the others.
create table removed_label_costs (
  day integer not null,
  queue integer not null references queues,
  worker text not null,
  model text not null,
  jobs integer not null,
  unpriced integer not null,
  cost_usd real not null,
  labels text not null,
  primary key (day, queue, worker, model, labels)
) strict, without rowid;
