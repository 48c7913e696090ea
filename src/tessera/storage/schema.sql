-- Version 60 of the SQLite and D1 schema. Do not edit: add a migration, and run `make generate`.
-- Times are integer microseconds since the Unix epoch. States, effects, wait reasons and event types are
-- indexes into the tuples in states.py and names.py. A task's `serial` is internal, unlike its `task_id`.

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
  paused integer not null,
  workspace_id text references workspaces,
  limited integer not null default 0, -- 1: its tasks use resources; 2: queue or kind limits; 3: exclusive locks
  -- The number of crashes in a row after which a task is dead. With 0, each crash counts as a failure instead.
  max_crashes integer not null default 0,
  -- 1 once the budget of a queue, task or family belongs to the queue. The steps of other queues skip the search.
  has_budgets integer not null default 0,
  -- The settings that were explicitly set to their default value, separated by spaces.
  pinned_settings text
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
  requeued_from integer references tasks,
  requirement integer references requirements,
  cancel_at integer,
  -- A JSON array of resources, each prefixed with a mode mark (see queue/limits/resources.py), or null.
  uses text,
  -- The task's last expired lease and its number of crashes, as JSON (see queue/leasing/lapses.py).
  lapse text,
  budget text,
  -- A task's labels, in the format of core/text/label_text.py.
  labels text,
  -- Null unless a Python app made the task's latest claim. Then the attempts that its function allows, or 0 for the queue's.
  app_attempts integer,
  -- Null unless the task is routed to another worker's address. Then its own `uses`, or `[]` (see queue/state/routes.py).
  own_uses text
) strict;
create index tasks_due on tasks (queue, due) where due is not null;
create index tasks_of_parent on tasks (parent, state) where parent is not null;
create index tasks_requeued_from on tasks (requeued_from) where requeued_from is not null;
-- Lists a queue's parked tasks, longest parked first, without scanning other tasks.
create index tasks_parked on tasks (queue, updated_at) where state = 2 and wait_reason = 2;
create index tasks_ready_to_win on tasks (requirement, priority desc, created_at, task_id)
  where state = 0 and due is null and requirement is not null;
-- Lets task lists filter by state, kind or queue without scanning other tasks.
create index tasks_in_lane on tasks (lane, state, serial);
-- Queued tasks that are cancelled automatically at `cancel_at`.
create index tasks_expiring on tasks (queue, cancel_at) where cancel_at is not null and state in (0, 2);
-- The ready indexes contain only claimable tasks, so a claim costs the same at any queue depth. Ready tasks with the
-- same lane, priority and resources form a group, and claims scan groups, not tasks.
create index tasks_ready_in_lane on tasks (lane, priority desc, created_at, task_id)
  where state = 0 and due is null and uses is null;
create index tasks_ready_in_queue on tasks (queue, priority desc, created_at, task_id)
  where state = 0 and due is null and uses is null;
create index tasks_ready_in_group on tasks (lane, uses, priority, created_at, task_id)
  where state = 0 and due is null and uses is not null;
create index tasks_of_budget on tasks (budget) where budget is not null;
-- The claimable tasks of each recipient, who is the last entry of `uses` (see queue/limits/resources.py).
create index tasks_ready_for on tasks (queue, substr(uses, instr(uses, '"~ *')), priority desc, created_at, task_id)
  where state = 0 and due is null and instr(uses, '"~ *') > 0;
-- The ready tasks that people may see as waiting until they are `due`. A suspension is an attempt but no failure, unless a
-- claim has found the task's budget spent. The index can thus omit most delayed starts and backoffs.
create index tasks_maybe_suspended on tasks (queue, due, lane, attempts, failures, serial, budget, labels)
  where state = 0 and due is not null and (attempts > failures or budget is not null or labels is not null);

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
  hard_expires_at integer not null,
  -- A lease may replace an earlier one of the same holder. `renewed_from` is the earlier fencing token, which
  -- identifies a retry after a lost response.
  renewed_from integer
) strict;
create index leases_expiring on leases (queue, expires_at);
create index leases_claimed_under on leases (claim_key) where claim_key is not null;

-- Task inputs, kept apart from the frequently updated task row. The hash is verified before a brief is returned.
create table briefs (
  serial integer primary key references tasks,
  sha256 text not null,
  brief text not null,
  -- The trace context of the enqueue, propagated for the task's lifetime.
  traceparent text,
  title text,
  -- What the canonical JSON of a Python task's arguments loses, such as the order of keys.
  layout text
) strict;

create table task_deps (
  dependency integer not null references tasks,
  dependent integer not null references tasks,
  -- 1: the dependent is a requeued parent, and the dependency is a child that it inherited. The child keeps its own parent.
  is_child integer not null default 0,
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
  state integer not null,
  -- 1 once the row has its search entries. Every version's writes leave it 0.
  is_indexed integer not null default 0
) strict;
create index results_of_task on results (serial);
create index results_unindexed on results (serial) where is_indexed = 0 and ok = 1;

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
  updated_at integer not null,
  -- The worker that registered a model job. An expired or released lease leaves no result to read the name from.
  worker text,
  -- `uncounted` is the number of changes to a job since it was last counted. The next three columns hold what was counted.
  uncounted integer not null default 1,
  counted_queue integer,
  counted_usd real,
  counted_tokens integer
) strict;
create index jobs_of_task on jobs (serial);
create index jobs_uncounted on jobs (uncounted, job) where uncounted > 0;
-- For the costs of a period.
create index jobs_by_time on jobs (created_at, job);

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
-- The only events with text from a task: `message_sent` names a mailbox, and the `enqueued` of a rerun names a step.
create index events_with_text on events (task_id) where (type = 52 and data is not null) or data like '{"from_step":%';
create index reruns_by_original on events (data ->> 'rerun_of') where data like '{"from_step":%';

-- All versions of all records. `record_heads` points to the latest.
create table records (
  store text not null,
  key text not null,
  version integer not null,
  value text not null,
  created_at integer not null,
  primary key (store, key, version)
) strict, without rowid;
-- The tombstones of each queue, for API keys that are limited to some queues. With `=` instead of `glob`, SQLite would
-- prepare every query on `records` again whenever its `store` parameter is bound.
create index dead_ends_by_queue on records ((case when json_valid(value) then value ->> 'queue' end), key)
where store glob 'negative.knowledge';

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
  created_at integer not null,
  -- Blobs in chunks, buckets, objects with every version.
  upload text,
  -- A blob that was stored directly is kept even after the object versions that use it are removed.
  stands_alone integer not null default 1
) strict;
-- Lets `verify` find the blob of each upload that has chunks.
create index blobs_by_upload on blobs (upload);

-- Uploads in progress: the data staged so far, and when cleanup may remove it.
create table uploads (
  upload text primary key,
  chunks integer not null,
  size integer not null,
  expires_at integer not null
) strict;
create index uploads_expiring on uploads (expires_at);

-- The content of uploads, published or not, in chunks.
create table chunks (
  upload text not null,
  chunk integer not null,
  bytes blob not null,
  primary key (upload, chunk)
) strict;

-- `objects` and `bytes` total the latest versions, and are updated in the same transaction as those.
create table buckets (
  bucket integer primary key,
  name text not null unique,
  description text,
  objects integer not null default 0,
  bytes integer not null default 0,
  created_at integer
) strict;

-- All versions of all objects. `object_heads` points to the latest.
create table objects (
  bucket integer not null references buckets,
  key text not null,
  version integer not null,
  sha256 text not null references blobs,
  size integer not null,
  content_type text not null,
  created_at integer not null,
  primary key (bucket, key, version)
) strict, without rowid;
create index objects_by_blob on objects (sha256);

create table object_heads (
  bucket integer not null references buckets,
  key text not null,
  version integer not null,
  primary key (bucket, key)
) strict, without rowid;

-- Feeds. `head` is the cursor of the last item.
create table feeds (
  feed integer primary key,
  name text not null unique,
  head integer not null,
  updated_at integer not null
) strict;

create table feed_items (
  feed integer not null references feeds,
  cursor integer not null,
  payload text not null,
  published_at integer not null,
  -- 1 once the row has its search entries.
  is_indexed integer not null default 0,
  primary key (feed, cursor)
) strict, without rowid;
create index feed_items_unindexed on feed_items (feed, cursor) where is_indexed = 0;

-- Tenants. A workspace's queues are visible only to its own API keys and to admin keys. Its claims are decided by an
-- ordered log, in which ids appear as commitments derived from `secret`.
create table workspaces (
  workspace_id text primary key,
  name text not null,
  secret text not null,
  created_at integer not null
) strict;

-- A workspace's roles. Agents hold roles, and each role has a topic in the ordered log.
create table roles (
  workspace_id text not null references workspaces,
  role_id text not null,
  name text not null,
  topic_id text not null unique,
  lease_seconds integer,
  accounts text not null,
  primary key (workspace_id, role_id)
) strict;

create table agents (
  workspace_id text not null references workspaces,
  agent_id text not null,
  role_ids text not null,
  capabilities text not null,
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
  message text not null,
  topic_id text not null,
  after_sequence integer not null,
  sequence_number integer,
  consensus_timestamp text,
  running_hash text,
  transaction_id text,
  proof_status text
) strict;
create index claims_reserved on claims (reserved_at) where state = 0;
create index claims_contesting on claims (serial, fencing_token);
create index claims_in_topic on claims (topic_id, sequence_number) where sequence_number is not null;
create index claims_pending on claims (topic_id, sequence_number) where proof_status = 'pending';

-- Stored claim-next responses, replayed for retries with the same idempotency key.
create table claim_requests (
  workspace_id text not null references workspaces,
  agent_id text not null,
  target text not null,
  idempotency_sha256 text not null,
  body_sha256 text not null,
  claim_id text,
  answer text,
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
  type text not null,
  at integer not null
) strict;
create index usage_events_of_workspace on usage_events (workspace_id, at);

-- The ordered log of lite claims: the store's position in each topic, and the messages of locally hosted topics.
-- Consensus times are nanoseconds since the Unix epoch, and unique across all topics.
create table topics (
  topic integer primary key,
  topic_id text not null unique,
  sequence_number integer not null,
  consensus_ns integer not null,
  running_hash blob not null
) strict;
create index topics_latest on topics (consensus_ns);

create table topic_messages (
  topic integer not null references topics,
  sequence_number integer not null,
  consensus_ns integer not null,
  payer text not null,
  message blob not null,
  running_hash blob not null,
  primary key (topic, sequence_number)
) strict, without rowid;

-- The documents for search_nouns: the latest version of every record (in_bucket 0) and object (1), with its title and
-- its searchable text.
create table nouns (
  noun integer primary key,
  in_bucket integer not null,
  place text not null,
  key text not null,
  version integer not null,
  size integer not null,
  sha256 text not null,
  title text not null,
  text text not null,
  unique (in_bucket, place, key)
) strict;
-- The search entries that maintenance has to index again. The text of a complete entry ends with a line break.
create index nouns_incomplete on nouns (noun) where substr(text, length(text)) <> char(10);

-- The texts for match_reflex: a reflex's trigger (warns 0), or a tombstone's kind, error and brief (1).
create table reflexes (
  noun integer primary key references nouns,
  warns integer not null,
  text text not null
) strict;
create index reflexes_by_text on reflexes (text) where warns = 0;

-- Contentless full-text indexes of nouns and reflexes. Combining marks count as letters, since many scripts use them
-- for vowels.
create virtual table nouns_words using fts5 (title, text, content = '', contentless_delete = 1,
  tokenize = "unicode61 remove_diacritics 2 categories 'L* N* Co Mn Mc'");

create virtual table reflexes_words using fts5 (step, dead_end, content = '', contentless_delete = 1,
  tokenize = "unicode61 remove_diacritics 2 categories 'L* N* Co Mn Mc'");

create virtual table reflexes_parts using fts5 (step, dead_end, content = '', contentless_delete = 1,
  tokenize = 'trigram');

-- Notes on a task, or on a queue if `serial` is null.
create table notes (
  note integer primary key,
  note_id text not null unique,
  queue integer not null references queues,
  serial integer references tasks,
  worker text,
  key_id text,
  text text not null,
  created_at integer not null,
  kind text,
  subject text,
  -- 1 once the row has its search entries.
  is_indexed integer not null default 0
) strict;
create index notes_of_task on notes (serial, note) where serial is not null;
create index notes_of_queue on notes (queue, note) where serial is null;
-- Lets a queue's notes and questions be paged without scanning those of other queues.
create index notes_in_queue on notes (queue, note);
create index notes_declared on notes (queue) where kind is not null;
create index notes_unindexed on notes (note) where is_indexed = 0;

-- Questions from lease holders, with their answers. The answer to a park's question is its input in `task_inputs`.
create table questions (
  question integer primary key,
  question_id text not null unique,
  serial integer not null references tasks,
  queue integer not null references queues,
  park integer,
  fencing_token integer not null,
  worker text,
  key_id text,
  text text not null,
  answer_schema text,
  asked_at integer not null,
  answer text,
  answered_by text,
  answer_key text,
  answered_at integer,
  -- A question of `update_waits` has a `wait_key` and holds its own answer. It is withdrawn once it is no longer listed.
  wait_key text,
  expires_at integer,
  is_withdrawn integer not null default 0,
  -- What a question is for, and what it is about, as JSON (see core/purposes.py). `closed_as` is 'answered' or 'withdrawn'
  -- once a question that has a purpose is closed. Earlier releases leave these columns null (see storage/old_markers.py).
  purpose text,
  subject text,
  closed_as text
) strict;
create index questions_of_task on questions (serial, question);
create index questions_in_queue on questions (queue, question);
create unique index questions_by_key on questions (serial, wait_key) where wait_key is not null;
create index questions_listed on questions (serial, is_withdrawn, question);
create index questions_open on questions (queue, question) where answered_at is null and is_withdrawn = 0;
-- These find the rows that an older export format cannot hold.
create index questions_declared on questions (queue) where coalesce(subject, closed_as) is not null;

-- The progress that a task's last attempt reported, and the checkpoint from which the next attempt can resume.
create table progress (
  serial integer primary key references tasks,
  fencing_token integer not null,
  line text,
  fraction real,
  told_at integer,
  checkpoint text,
  saved_at integer
) strict;

-- Instructions for the workers of a queue, or of one task kind. The latest version applies.
create table instructions (
  queue integer not null references queues,
  kind text not null,
  version integer not null,
  text text not null,
  key_id text,
  created_at integer not null,
  primary key (queue, kind, version)
) strict, without rowid;

-- The version of the instructions that each worker last received.
create table instructions_shown (
  queue integer not null references queues,
  worker text not null,
  kind text not null,
  version integer not null,
  shown_at integer not null,
  primary key (queue, worker, kind)
) strict, without rowid;

-- Alerts, such as an unanswered question, tasks that died of one cause, or a stalled queue. `subject` identifies the
-- problem, for deduplication. `details` is a JSON object with the message's content, and `outcome` is how the alert
-- ended.
create table alerts (
  alert_id text primary key,
  about text not null,
  subject text not null,
  details text not null,
  opened_at integer not null,
  closed_at integer,
  outcome text
) strict;
create index alerts_by_subject on alerts (subject, closed_at);
create index alerts_open on alerts (alert_id) where closed_at is null;

-- The tasks that an alert is about.
create table alert_tasks (
  alert_id text not null references alerts,
  serial integer not null references tasks,
  primary key (alert_id, serial)
) strict, without rowid;
create index alert_tasks_of_task on alert_tasks (serial);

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
  holder text not null,
  expires_at integer not null
) strict;

-- The task that holds each unique key. `after_end` is how many microseconds it keeps the key after it ends, or null
-- if it holds the key only until it is claimed.
create table unique_keys (
  queue integer not null references queues,
  unique_key text not null,
  serial integer not null,
  after_end integer,
  primary key (queue, unique_key)
) strict, without rowid;
create index unique_keys_of_task on unique_keys (serial);

-- Recurring schedules. `task` holds the fields of the task to create. `settled_at` and `next_at` are wall-clock
-- times, which can go backwards, unlike the store's own timestamps.
create table schedules (
  name text primary key,
  revision integer not null,
  queue integer not null references queues,
  task text not null,
  cron text,
  timezone text not null,
  every_seconds integer,
  missed text not null,
  overlap text not null,
  paused integer not null,
  settled_at integer not null,
  next_at integer,
  last_task_id text
) strict, without rowid;
create index schedules_of_queue on schedules (queue, next_at);
-- Find a queue's due schedules without reading those that are paused or not due.
create index schedules_by_slot on schedules (queue, next_at, name) where paused = 0;
create index schedules_by_settling on schedules (queue, settled_at, name) where paused = 0;

-- The values before each edit of a queued task, for undo. The brief and title are stored only if they changed.
create table task_edits (
  edit integer primary key,
  change_id text not null,
  serial integer not null references tasks,
  key_id text,
  edited_at integer not null,
  queue integer not null,
  priority integer not null,
  not_before integer,
  cancel_at integer,
  sha256 text not null,
  brief text,
  title text,
  -- The task's attempts at the time of an edit; null for earlier edits. After a later claim, the task's start time comes
  -- from a backoff or a release, and undoing the edit must not reset it.
  attempts integer
) strict;
create index task_edits_of_task on task_edits (serial, edit);

-- Claims consider a group only while `held` is null. It is '' if the group has no ready task, or the name of the
-- resource that blocks its next task. An operation that may unblock the group resets it to null, which is always
-- safe.
create table task_groups (
  task_group integer primary key,
  queue integer not null references queues,
  lane integer not null references lanes,
  priority integer not null,
  uses text not null,
  turn integer not null, -- when the group was last served; the least recent goes first
  held text,
  -- A group that waits for a lock has `held` set to the resource's name, `*` and a mode mark, and is ordered by its
  -- first task's rank.
  rank text,
  unique (lane, priority, uses)
) strict;
create index task_groups_open on task_groups (lane, priority desc, turn, task_group) where held is null;
create index task_groups_held on task_groups (queue, held, priority desc, turn) where held > '';
-- A group that waits for a lock has `held` set to the resource's name, `*` and a mode mark, and is ordered by its
-- first task's rank.
create index task_groups_in_line on task_groups (queue, held, rank) where held > '' and rank is not null;

-- Configured limits for a queue (no kind or resource), a task kind or a resource. A name that ends in `*` applies to
-- each resource with that prefix.
create table limits (
  queue integer not null references queues,
  kind text not null,
  resource text not null,
  at_once integer,
  per_minute integer,
  primary key (queue, kind, resource)
) strict, without rowid;

-- The current usage of each resource: shared leases (`leased`), exclusive locks (`alone`), and leases on resources
-- nested under it (`inside`). A queue or kind has a row only if it is limited or paused, and its leases are counted
-- on demand.
create table limit_states (
  queue integer not null references queues,
  resource text not null,
  kind text not null,
  leased integer not null default 0,
  alone integer not null default 0,
  inside integer not null default 0,
  started text not null default '[]', -- starts in the last minute, if rate-limited: [[time, count], …]
  paused_until integer,
  reason text, -- why it is paused
  due integer, -- when a rate limit or pause next allows a start
  more integer not null default 0, -- 1: some groups that it blocked still need to be reopened
  primary key (queue, resource, kind)
) strict, without rowid;
create index limit_states_due on limit_states (queue, due) where due is not null;
create index limit_states_more on limit_states (queue, resource) where more = 1;
create index limit_states_of_resource on limit_states (resource) where resource > '';

-- Configured retention periods. `what` is tasks, outputs, events, items, records or objects. `name` is a queue, feed,
-- store or bucket, or `*` for the default.
create table retention_terms (
  what text not null,
  name text not null,
  keep_seconds integer not null,
  set_at integer not null,
  primary key (what, name)
) strict, without rowid;

-- The progress of retention. It resumes after `place`, runs next at `look_at`, and last restarted from the oldest
-- entry at `begun_at`. `removed` is the running total.
create table retention_progress (
  what text not null,
  name text not null,
  place text not null,
  look_at integer not null,
  begun_at integer not null,
  removed integer not null,
  primary key (what, name)
) strict, without rowid;

-- The remains of removed tasks: one row per result, or one for the task's end if it had none. `leaf` is the row's
-- position in the signed tree. `task` is the id, as 16 bytes if the store generated it and otherwise as text.
-- `removed_on` is in days since the Unix epoch. `has_own_key` is 0 if the idempotency key was TASK_ID:FENCING_TOKEN.
create table removed_tasks (
  leaf integer primary key,
  fencing_token integer not null,
  at integer not null,
  lane integer not null references lanes,
  removed_on integer not null,
  state integer not null,
  has_own_key integer not null,
  task blob not null,
  sha256 blob
) strict;
create index removed_tasks_by_id on removed_tasks (task);

-- The custom idempotency keys of removed results, each as the first 16 bytes of its SHA-256.
create table removed_keys (
  key blob primary key,
  leaf integer not null references removed_tasks
) strict, without rowid;
-- An export reads the idempotency keys of removed tasks by leaf.
create index removed_keys_of_leaf on removed_keys (leaf);

-- The model costs of removed tasks. `day` is in days since the Unix epoch. An empty worker means unknown.
create table removed_costs (
  day integer not null,
  queue integer not null references queues,
  worker text not null,
  model text not null,
  jobs integer not null,
  unpriced integer not null,
  cost_usd real not null,
  primary key (day, queue, worker, model)
) strict, without rowid;

-- The signed tree of receipts, in one row: its leaf count, the roots of its full subtrees from largest to smallest,
-- and its signing secret.
create table receipt_log (
  log integer primary key,
  size integer not null,
  peaks blob not null,
  secret blob not null
) strict;

-- The roots of the tree's subtrees of 256 leaves (level 1), 65,536 leaves (level 2) and so on.
create table receipt_nodes (
  level integer not null,
  place integer not null,
  hash blob not null,
  primary key (level, place)
) strict, without rowid;

-- The unique key that a task was enqueued with. `unique_keys` forgets it once another task takes the key, but a requeue
-- still needs it.
create table task_keys (
  serial integer primary key references tasks,
  unique_key text not null,
  after_end integer
) strict;

-- Dead and cancelled tasks that lost a child or dependency to retention. They cannot be requeued.
create table missing_inputs (
  serial integer primary key references tasks
) strict;

-- Links from an imported task to a dependency or inherited child that comes later in the export. The end of the import
-- moves them to task_deps. `is_counted` is 1 if the task's pending_deps or pending_children already includes the link.
create table import_links (
  serial integer not null,
  other_id text not null,
  other_created_at integer not null,
  is_child integer not null,
  is_counted integer not null,
  primary key (serial, other_id)
) strict, without rowid;

-- The exclusive locks that ready tasks need. A task does not start before an earlier one that needs a conflicting lock.
create table lock_requests (
  task_id text not null,
  marked text not null, -- a resource with its mode mark, as in `tasks.uses`
  lane integer not null,
  rank text not null, -- sorts in claim order: priority, age, id
  primary key (task_id, marked)
) strict, without rowid;
create index lock_requests_in_order on lock_requests (lane, marked, rank);

-- What happened during each attempt at a task. A task's entries form one stream of bytes, in which an entry has `size`
-- bytes and ends at `position`; a gap is text that was omitted. `number` counts an attempt's entries from 1. `used` is
-- how much of the attempt's size limit this entry and all earlier ones have used.
create table transcripts (
  serial integer not null references tasks,
  position integer not null,
  size integer not null,
  attempt integer not null,
  number integer not null,
  used integer not null,
  at integer not null,
  exit_code integer,
  kind text not null,
  label text not null,
  text text not null,
  primary key (serial, position)
) strict;

-- The recorded steps of durable tasks. `number` counts a task's steps from 1. `output` and `detail` are JSON as the
-- worker wrote it, and `blobs` is a JSON array of hashes. `sha256` covers those three and the key. `size` estimates the
-- step's share of a response. `is_inherited` is 1 if a requeue copied the step from the task's predecessor.
create table steps (
  serial integer not null references tasks,
  number integer not null,
  size integer not null,
  attempt integer not null,
  is_inherited integer not null,
  recorded_at integer not null,
  key text not null,
  name text not null,
  kind text not null,
  duration_seconds real,
  model text,
  input_tokens integer,
  output_tokens integer,
  cost_usd real,
  sha256 text not null,
  error text,
  blobs text not null,
  detail text not null,
  output text not null,
  -- A step's arguments as JSON, shortened and redacted for people to read.
  input text,
  primary key (serial, number)
) strict;
create unique index steps_by_key on steps (serial, key);
-- The doubts that have not been dismissed (see queue/steps/doubts.py).
create index steps_open_doubts on steps (serial, number) where kind = 'internal' and substr(key, 1, 6) = 'doubt:' and input is null;

-- The large outputs of steps. The content is the chunks of `upload`, which a task shares only with its successors. Until
-- a step refers to the blob, `is_used` is 0 and the upload stays in `uploads`, where it expires.
create table step_blobs (
  serial integer not null references tasks,
  sha256 text not null,
  size integer not null,
  upload text,
  is_used integer not null,
  primary key (serial, sha256)
) strict, without rowid;
create index step_blobs_by_upload on step_blobs (upload);
-- Erasing a blob looks for the steps that have the same content.
create index step_blobs_by_hash on step_blobs (sha256);

-- Resources whose limits and pauses apply across all queues. A name that ends in `*` applies to each resource with
-- that prefix. The usage of such a resource is the sum of its rows in `limit_states`.
create table shared_limits (
  resource text not null primary key,
  at_once integer,
  per_minute integer,
  tokens_per_minute integer
) strict, without rowid;

-- The queues that wait for their turn on a shared resource.
create table shared_turns (
  resource text not null primary key,
  waiting text not null -- a JSON array of `Turn` (see limits/shared_usage.py)
) strict, without rowid;

-- Totals per bucket of time. `span` is the bucket's length in seconds, and `start` is in seconds since the Unix epoch.
-- `detail` says what a row is broken down by besides its queue: 1 for worker, 2 for model, 3 for both. `opened` is the
-- change in the number of unfinished tasks, `names` the number of rows by worker under this one, and `waits` and `runs`
-- are histograms (see statistics/histograms.py).
create table statistics (
  span integer not null,
  detail integer not null,
  start integer not null,
  queue integer not null,
  worker text not null,
  model text not null,
  done integer not null,
  failed integer not null,
  expired integer not null,
  dead integer not null,
  opened integer not null,
  jobs integer not null,
  unpriced integer not null,
  names integer not null,
  cost_usd real not null,
  tokens real not null,
  seen_at integer not null,
  waits text not null,
  runs text not null,
  primary key (span, detail, start, queue, worker, model)
) strict, without rowid;

-- The last event that has been counted, in one row. `first_at` is the time of the first.
create table statistics_cursor (
  only_row integer primary key,
  revision integer not null,
  seq integer not null,
  first_at integer not null
) strict;

-- When a task was claimed or became ready again, as of the cursor.
create table statistics_marks (
  task_id text primary key,
  since integer not null
) strict, without rowid;

-- Changes that events do not describe, until they are counted: imported history, and tasks moved between queues.
create table statistics_changes (
  change integer primary key,
  at integer not null,
  queue integer not null,
  worker text not null,
  model text not null,
  done integer not null,
  failed integer not null,
  dead integer not null,
  opened integer not null,
  jobs integer not null,
  unpriced integer not null,
  cost_usd real not null
) strict;

-- The tasks that use `update_waits`, which can run while they have unfinished children. If `suspended_attempt` equals
-- the task's `attempts`, its last lease ended with a suspension, and `needs_cleanup` is what the worker declared then.
create table task_waits (
  serial integer primary key references tasks,
  suspended_attempt integer,
  needs_cleanup integer not null,
  -- What a suspended task waits for, if that is a mailbox or its budget, as JSON (see waits/suspensions.py).
  awaited text
) strict;

-- The named groups of a task's children. `origin` is the first task of a child's lineage, and `child` the current one.
-- The last two columns matter only while the parent is suspended: it wakes when no member of a `wake_set` is pending.
create table group_members (
  serial integer not null references tasks,
  origin integer not null,
  name text not null,
  child integer not null,
  wake_set text,
  is_pending integer not null default 1,
  primary key (serial, origin)
) strict, without rowid;
create index group_members_by_name on group_members (serial, name, origin, child);
create index group_members_by_child on group_members (child);
create index group_members_awaited on group_members (serial, wake_set, is_pending, child) where wake_set is not null;

-- When each worker last announced that it serves a queue, and how many tasks it runs concurrently.
create table workers (
  worker text not null,
  queue integer not null,
  slots integer not null,
  seen_at integer not null,
  -- The kinds of task that a worker claims, as a JSON array. Null if it claims all kinds, or has not announced them.
  announced_kinds text,
  -- The versions of the declarations that an app's worker runs, as a JSON array (see queue/declared.py).
  announced_versions text,
  -- 1: in this queue, the worker claims only the tasks for its addresses.
  only_addressed integer not null default 0,
  primary key (worker, queue)
) strict, without rowid;
create index workers_seen on workers (seen_at);

-- The messages that were sent to a task, numbered from 1. A requeue moves them to the successor. Received messages stay,
-- so that their keys still deduplicate and a task that starts again from scratch gets them again.
create table task_messages (
  serial integer not null references tasks,
  number integer not null,
  mailbox text not null,
  key text not null,
  sent_at integer not null,
  is_received integer not null,
  value text not null,
  primary key (serial, number)
) strict;
create unique index task_messages_by_key on task_messages (serial, key);
create index task_messages_by_mailbox on task_messages (serial, mailbox, number);
create index task_messages_unread on task_messages (serial, mailbox, number) where is_received = 0;

-- The budget of a workflow. Each approval adds `usd` or `tokens` to what is allowed. `question_id` is the open request.
create table budgets (
  budget text not null primary key,
  usd real,
  tokens integer,
  allowed_usd real,
  allowed_tokens integer,
  spent_usd real not null,
  spent_tokens integer not null,
  question_id text,
  -- A budget covers a workflow, whose tasks name it, or the queue, task or family `name`, which belongs to `queue`.
  -- It counts the costs whose timestamp starts with `period`, such as a date.
  scope text not null default 'workflow',
  name text,
  queue integer,
  period text not null default '',
  -- The part of `spent_tokens` that has no price. A budget that has only dollars has a ceiling for it.
  unpriced_tokens integer not null default 0
) strict, without rowid;
create index budgets_by_name on budgets (name, scope) where name is not null;

-- The steps that count against a shared limit: those that are running, and those of the last minute.
create table permits (
  resource text not null,
  permit text not null,
  serial integer not null,
  attempt integer not null,
  started_at integer not null,
  ended_at integer,
  tokens integer,
  -- A worker holds a permit until this time, even if the lease ends while the step's thread is still running.
  held_until integer,
  primary key (resource, permit)
) strict, without rowid;
create index permits_by_name on permits (permit);
-- A step counts the running permits of its resource without reading all that were returned in the last minute.
create index permits_by_end on permits (resource, ended_at);

-- The places of the tasks whose steps wait for a shared limit (see queue/limits/shared_usage.py). `due_at` is when the task should ask
-- again. `is_waiting` is 0 while another limit blocks the step.
create table places (
  resource text not null,
  serial integer not null,
  permit text not null,
  tenant text not null,
  priority integer not null,
  turn integer not null,
  joined_at integer not null,
  due_at integer not null,
  is_waiting integer not null,
  primary key (serial, resource)
) strict, without rowid;
create index places_in_order on places (resource, priority desc, turn, joined_at, serial);
create index places_of_tenant on places (resource, tenant, turn);
create index places_by_due on places (due_at);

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

-- A queue's settings that are not columns of `queues`, such as `turns_by`, as a JSON object.
create table queue_settings (
  queue integer primary key references queues,
  settings text not null
) strict;

-- The tasks that applications have enqueued in their own transactions, until they enter their queues (see queue/inbox).
-- `action` is what remains to be done: 'enqueue', then 'fail' or 'cancel' because of `problem`. It is null if nothing can be.
create table inbox (
  number integer primary key,
  task_id text not null,
  payload text not null,
  key_id text,
  created_at integer not null,
  action text default 'enqueue',
  problem text,
  -- Apart from the payload, because the previous release rejects a field that it does not know.
  layout text
) strict;

-- When a worker last announced itself with an API key that was about to expire. An idle worker leaves no other trace.
create table key_uses (
  key_id text primary key,
  used_at integer not null
) strict, without rowid;

-- The last version of each erased record or object, by a hash of its name (see data/records/versions.py).
create table erased_versions (
  name_hash text not null primary key,
  version integer not null
) strict, without rowid;

-- Whom the remains of a removed task belong to, so that erasing still finds them (see retention/task_deletion.py).
create table removed_owners (
  task_id text not null,
  owner text not null,
  primary key (task_id, owner)
) strict, without rowid;
create index removed_of_owner on removed_owners (owner, task_id);

-- The tasks whose ending `sender` has not read yet. There is no foreign key, so a row can outlive its task.
create table sent_tasks (
  serial integer primary key,
  sender text not null
) strict;
create index sent_tasks_of_sender on sent_tasks (sender, serial);

-- What each joined agent last reported about itself, for each of its queues (see monitoring/triage/workers.py).
create table joined_agents (
  queue integer not null,
  name text not null,
  machine text not null,
  pid integer not null,
  program text not null,
  state text not null,
  directory text not null,
  takes_tasks integer not null,
  problem text,
  seen_at integer not null,
  primary key (queue, name, machine)
) strict, without rowid;
create index joined_agents_seen on joined_agents (seen_at);

-- Sign-ins to the web UI (see access/sign_in.py). No cookie can be made from these hashes.
create table ui_sessions (
  cookie_sha256 text primary key,
  prefix_sha256 text not null,
  key_id text not null,
  expires_at integer not null
) strict, without rowid;
create index ui_sessions_of_key on ui_sessions (key_id, expires_at);
create index ui_sessions_expiry on ui_sessions (expires_at);

-- The progress of recent bulk changes that were started in the web UI (see monitoring/triage/ui_changes.py).
create table ui_changes (
  progress_id text primary key,
  key_id text not null,
  change_id text,
  progress_json text not null,
  is_undone integer not null,
  saved_at integer not null
) strict, without rowid;
create index ui_changes_of_key on ui_changes (key_id, progress_id);
create index ui_changes_of_change on ui_changes (change_id);
create index ui_changes_saved on ui_changes (saved_at);

create view suspended_tasks as
select t.serial, t.queue, t.lane, t.due from tasks t
where t.state = 0 and t.due is not null and (t.attempts > t.failures or t.budget is not null or t.labels is not null)
  and t.attempts = (select w.suspended_attempt from task_waits w where w.serial = t.serial);

-- The resources of tasks that were cancelled while they ran. They count as used until the worker that has `key_id`
-- reports that it has stopped, or its lease would have expired.
create table held_locks (
  task_id text not null primary key,
  serial integer not null,
  queue integer not null,
  uses text not null,
  key_id text,
  expires_at integer not null
) strict, without rowid;
create index held_locks_expiring on held_locks (queue, expires_at);

-- The search entries of results (kind 0: `position` is the task's serial), notes (1: their number) and feed items
-- (2: their cursor). `owner` is the queue or feed. A long text has several parts. `is_own` marks Tessera's own tasks,
-- and `is_private` the input of a workspace's task. Triggers remove the entries, whichever version removes the text.
create table search_entries (
  entry integer primary key,
  kind integer not null,
  position integer not null,
  owner integer not null,
  part integer not null,
  size integer not null,
  is_own integer not null,
  is_private integer not null,
  unique (kind, position, owner, part)
) strict;

-- The contentless full-text index of `search_entries`.
create virtual table search_words using fts5 (title, text, content = '', contentless_delete = 1,
  tokenize = "unicode61 remove_diacritics 2 categories 'L* N* Co Mn Mc'");

create trigger search_entry_deleted after delete on search_entries begin
  delete from search_words where rowid = old.entry;
end;

create trigger result_deleted after delete on results when old.is_indexed begin
  delete from search_entries where kind = 0 and position = old.serial;
end;

create trigger result_emptied after update of output on results when old.is_indexed begin
  delete from search_entries where kind = 0 and position = old.serial;
  update results set is_indexed = 0 where result = old.result;
end;

create trigger note_deleted after delete on notes when old.is_indexed begin
  delete from search_entries where kind = 1 and position = old.note;
end;

create trigger note_moved after update of queue on notes when old.is_indexed begin
  update search_entries set owner = new.queue where kind = 1 and position = old.note;
end;

create trigger feed_item_deleted after delete on feed_items when old.is_indexed begin
  delete from search_entries where kind = 2 and position = old.cursor and owner = old.feed;
end;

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

-- A change's rows go with its task, also if a process of version 0.9 erases that task without knowing them.
create trigger if not exists task_deleted after delete on tasks begin
  delete from code_rounds where serial = old.serial;
  delete from code_changes where serial = old.serial;
end;
-- A task keeps its route when a service of version 0.9 edits it. Otherwise any worker could claim it.
create trigger if not exists route_kept after update of uses on tasks
when old.own_uses is not null and new.own_uses is not null and new.uses is not old.uses begin
  update tasks set uses = old.uses where serial = old.serial;
end;

-- The built-in buckets. They have no creation time of their own.
insert into buckets (name, description) values
  ('nouns', 'What there is: facts, documents, summaries'),
  ('verbs', 'What can be done: scripts, prompts, procedures'),
  ('kits', 'What belongs together: tools and templates'),
  ('cases', 'What happened: examples and their outcomes'),
  ('provisions', 'What work starts from: inputs and settings'),
  ('traces', 'What work leaves behind: logs and transcripts');
insert into nouns_words (nouns_words, rank) values ('rank', 'bm25(4.0, 1.0)');
insert into search_words (search_words, rank) values ('rank', 'bm25(3.0, 1.0)');
