-- Retention. The SQLite migration of the same name explains the columns.
create table retention_terms (
  what text collate "C" not null,
  name text collate "C" not null,
  keep_seconds bigint not null,
  set_at bigint not null,
  primary key (what, name)
);

create table retention_progress (
  what text collate "C" not null,
  name text collate "C" not null,
  place text collate "C" not null,
  look_at bigint not null,
  begun_at bigint not null,
  removed bigint not null,
  primary key (what, name)
);

-- Wide columns come first, to avoid alignment padding.
create table removed_tasks (
  leaf bigint primary key,
  fencing_token bigint not null,
  at bigint not null,
  lane bigint not null,
  removed_on bigint not null,
  state smallint not null,
  has_own_key smallint not null,
  task bytea not null,
  sha256 bytea
);
create index removed_tasks_by_id on removed_tasks (task);

create table removed_keys (
  key bytea primary key,
  leaf bigint not null
);

create table removed_costs (
  day bigint not null,
  queue bigint not null,
  worker text collate "C" not null,
  model text collate "C" not null,
  jobs bigint not null,
  unpriced bigint not null,
  cost_usd double precision not null,
  primary key (day, queue, worker, model)
);

create table receipt_log (
  log bigint primary key,
  size bigint not null,
  peaks bytea not null,
  secret bytea not null
);

create table receipt_nodes (
  level bigint not null,
  place bigint not null,
  hash bytea not null,
  primary key (level, place)
);

alter table blobs add column stands_alone bigint not null default 1;
create index objects_by_blob on objects (sha256);
create index alert_tasks_of_task on alert_tasks (serial);
