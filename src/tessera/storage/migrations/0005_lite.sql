-- Tenants. A workspace's queues are visible only to its own API keys and to admin keys. Its claims are decided by an
-- ordered log, in which ids appear as commitments derived from `secret`.
create table workspaces (
  workspace_id text primary key,
  name text collate "default" not null,
  secret text collate "default" not null,
  created_at integer not null
) strict;
alter table queues add column workspace_id text references workspaces;
alter table tasks add column requirement integer references requirements;
create index tasks_ready_to_win on tasks (requirement, priority desc, created_at, task_id)
  where state = 0 and due is null and requirement is not null;

-- A workspace's roles. Agents hold roles, and each role has a topic in the ordered log.
create table roles (
  workspace_id text not null references workspaces,
  role_id text not null,
  name text collate "default" not null,
  topic_id text not null unique,
  lease_seconds integer,
  accounts text collate "default" not null,
  primary key (workspace_id, role_id)
) strict;

create table agents (
  workspace_id text not null references workspaces,
  agent_id text not null,
  role_ids text collate "default" not null,
  capabilities text collate "default" not null,
  active integer not null,
  primary key (workspace_id, agent_id)
) strict;

-- The role and capabilities that a task requires. A claim reads the first task of each requirement that its agent
-- meets.
create table requirements (
  requirement integer primary key,
  queue integer not null references queues,
  role_id text not null,
  capabilities text not null,
  unique (queue, role_id, capabilities)
) strict;

-- Attempts to win a task, reserved before their message goes to the ordered log and decided afterwards.
-- `fencing_token` is the token that the lease would get; with the task, it identifies the contest. `after_sequence`
-- is the topic's last sequence number at the time of the reservation.
create table claims (
  claim_id text primary key,
  workspace_id text not null references workspaces,
  serial integer not null references tasks,
  fencing_token integer not null,
  role_id text not null,
  agent_id text not null,
  key_id text,
  target text not null,
  lease_seconds integer not null,
  idempotency_sha256 text not null,
  state integer not null,
  reserved_at integer not null,
  settled_at integer,
  event_id text,
  message text collate "default" not null,
  topic_id text not null,
  after_sequence integer not null,
  sequence_number integer,
  consensus_timestamp text collate "default",
  running_hash text collate "default",
  transaction_id text collate "default",
  proof_status text
) strict;
create index claims_reserved on claims (reserved_at) where state = 0;
create index claims_contesting on claims (serial, fencing_token);
create index claims_in_topic on claims (topic_id, sequence_number) where sequence_number is not null;

-- Stored claim-next responses, replayed for retries with the same idempotency key.
create table claim_requests (
  workspace_id text not null references workspaces,
  agent_id text not null,
  target text not null,
  idempotency_sha256 text not null,
  body_sha256 text collate "default" not null,
  claim_id text,
  answer text collate "default",
  until integer not null,
  primary key (workspace_id, agent_id, target, idempotency_sha256)
) strict;
create index claim_requests_until on claim_requests (until);

-- A workspace's usage of the ordered log.
create table usage_events (
  event_id text primary key,
  workspace_id text not null references workspaces,
  claim_id text not null references claims,
  agent_id text not null,
  type text collate "default" not null,
  at integer not null
) strict;
create index usage_events_of_workspace on usage_events (workspace_id, at);
