-- The initial SQLite and D1 schema. Times are integer microseconds since the Unix epoch. States, effects, wait
-- reasons and event types are indexes into the tuples in states.py and names.py. A task's integer `serial` is
-- internal; `task_id` is its public id.

create table migrations (
  version integer primary key,
  name text not null,
  applied_at integer not null
) strict;

-- Store metadata, such as its id, its latest timestamp and the reaper's last run.
create table meta (
  name text primary key,
  value any
) strict, without rowid;

create table queues (
  queue integer primary key,
  name text not null unique,
  heartbeat_seconds integer not null,
  miss_limit integer not null,
  lease_seconds integer not null,
  max_attempts integer not null,
  backoff_base_seconds integer not null,
  backoff_cap_seconds integer not null,
  weight integer not null,
  paused integer not null
) strict;

-- Task counts per queue, updated in the same transaction as each state change.
create table counts (
  queue integer primary key references queues,
  ready integer not null default 0,
  leased integer not null default 0,
  waiting integer not null default 0,
  done integer not null default 0,
  dead integer not null default 0,
  cancelled integer not null default 0
) strict;

-- A lane is one (queue, kind, effect class). A filtered claim reads the first task of each matching lane.
create table lanes (
  lane integer primary key,
  queue integer not null references queues,
  kind text not null,
  effect integer not null,
  unique (queue, kind, effect)
) strict;

-- `due` is when a delayed task starts or a parked task wakes up, and null otherwise. Lease deadlines are in `leases`.
create table tasks (
  serial integer primary key,
  revision integer not null default 0, -- incremented on every change, for optimistic locking
  task_id text not null unique,
  queue integer not null references queues,
  lane integer not null references lanes,
  state integer not null,
  priority integer not null,
  created_at integer not null,
  updated_at integer not null,
  due integer,
  not_before integer,
  fencing_token integer not null default 0,
  attempts integer not null default 0,
  failures integer not null default 0,
  parks integer not null default 0,
  parent integer references tasks,
  depth integer not null default 0,
  children integer not null default 0,
  pending_children integer not null default 0,
  dependents integer not null default 0,
  dependencies integer not null default 0,
  pending_deps integer not null default 0,
  wait_reason integer,
  park_reason text,
  parked_by text,
  last_error text,
  cancel_reason text,
  requeued_from integer references tasks
) strict;

-- The two ready indexes contain only claimable tasks, so a claim costs the same at any queue depth.
create index tasks_ready_in_lane on tasks (lane, priority desc, created_at, task_id)
  where state = 0 and due is null;
create index tasks_ready_in_queue on tasks (queue, priority desc, created_at, task_id)
  where state = 0 and due is null;
create index tasks_due on tasks (queue, due) where due is not null;
create index tasks_of_parent on tasks (parent, state) where parent is not null;
create index tasks_requeued_from on tasks (requeued_from) where requeued_from is not null;

-- Active leases. A task has a row here exactly while its state is `leased`.
create table leases (
  serial integer primary key references tasks,
  queue integer not null references queues,
  fencing_token integer not null,
  worker text not null,
  key_id text,
  claim_key text,
  claimed_at integer not null,
  expires_at integer not null,
  hard_expires_at integer not null
) strict;
create index leases_expiring on leases (queue, expires_at);
create index leases_claimed_under on leases (claim_key) where claim_key is not null;

-- Task inputs, kept apart from the frequently updated task row. The hash is verified before a brief is returned.
create table briefs (
  serial integer primary key references tasks,
  sha256 text not null,
  brief text not null
) strict;

create table task_deps (
  dependency integer not null references tasks,
  dependent integer not null references tasks,
  primary key (dependency, dependent)
) strict, without rowid;
create index task_deps_of on task_deps (dependent);

-- The input that resumed each park, or a record of its timeout.
create table task_inputs (
  serial integer not null references tasks,
  park integer not null,
  input text not null,
  key_id text,
  resumed_at integer not null,
  primary key (serial, park)
) strict, without rowid;

-- The schema that a park's input must match.
create table park_schemas (
  serial integer not null references tasks,
  park integer not null,
  input_schema text not null,
  primary key (serial, park)
) strict, without rowid;

create table results (
  result integer primary key,
  idempotency_key text not null unique,
  serial integer not null references tasks,
  fencing_token integer not null,
  worker text not null,
  ok integer not null,
  output text not null,
  error text,
  sha256 text not null,
  submitted_at integer not null,
  state integer not null
) strict;
create index results_of_task on results (serial);

-- API keys, stored as hashes, with their grants as canonical JSON.
create table keys (
  key_id text primary key,
  key_sha256 text not null unique,
  name text,
  grant_json text not null,
  created_at integer not null,
  expires_at integer not null,
  revoked_at integer
) strict;

-- Single-use approvals from the owner to create an API key whose grant includes `public`.
create table approvals (
  approval_sha256 text primary key,
  grant_json text not null,
  created_at integer not null,
  expires_at integer not null,
  key_id text
) strict;

-- Model jobs registered by lease holders.
create table jobs (
  job integer primary key,
  job_id text not null unique,
  serial integer not null references tasks,
  fencing_token integer not null,
  key_id text,
  model text not null,
  status text not null,
  usage text not null,
  cost_usd real,
  created_at integer not null,
  updated_at integer not null
) strict;
create index jobs_of_task on jobs (serial);

create table events (
  seq integer primary key,
  at integer not null,
  type integer not null,
  queue integer,
  task_id text,
  worker text,
  fencing_token integer,
  key_id text,
  data text
) strict;

-- All versions of all records. `record_heads` points to the latest.
create table records (
  store text not null,
  key text not null,
  version integer not null,
  value text not null,
  created_at integer not null,
  primary key (store, key, version)
) strict, without rowid;

create table record_heads (
  store text not null,
  key text not null,
  version integer not null,
  primary key (store, key)
) strict, without rowid;

-- A blob's content is the chunks of its upload. An empty blob has no upload.
create table blobs (
  sha256 text primary key,
  size integer not null,
  created_at integer not null
) strict;
