-- A task's labels, in the format of core/label_text.py.
alter table tasks add column labels text collate "C";

-- One row for each label of a task, as KEY=VALUE, with a copy of the task's lane and state (see queue/label_index.py).
create table task_labels (
  serial bigint not null,
  label text collate "C" not null,
  lane bigint not null,
  state bigint not null,
  primary key (serial, label)
);
create index tasks_by_label on task_labels (label, lane, state, serial);

-- The amounts of the budgets of labels. `name` is KEY=VALUE, or KEY for each value that has no rule of its own.
create table budget_rules (
  name text collate "C" not null primary key,
  usd double precision,
  tokens bigint,
  per text collate "C" not null
);

-- The daily costs of removed tasks with labels. `removed_costs` has those of the others.
create table removed_label_costs (
  day bigint not null,
  queue bigint not null,
  worker text collate "C" not null,
  model text collate "C" not null,
  jobs bigint not null,
  unpriced bigint not null,
  cost_usd double precision not null,
  labels text collate "C" not null,
  primary key (day, queue, worker, model, labels)
);
