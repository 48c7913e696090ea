-- name: attempts
-- row: AttemptRow
-- A wake's delivery attempts, in order.
select message_id, n, endpoint_id, lease_id, phase, started_at, ended_at, outcome, reason
from attempts where message_id = :message_id order by n;

-- name: attempts_since
-- row: Count
-- Count recent attempts by outcome.
select outcome as name, count(*) as number from attempts where ended_at > :since group by outcome;

-- name: reasons_since
-- row: Count
-- Count recent failed attempts by reason.
select reason as name, count(*) as number from attempts
where ended_at > :since and reason is not null and outcome <> 'written' group by reason;

-- name: add_attempt
-- Record the start of an attempt.
insert into attempts (message_id, n, endpoint_id, lease_id, phase, started_at)
values (:message_id, :n, :endpoint_id, :lease_id, 'claimed', :now);

-- name: note_phase
-- Record an attempt's phase before the writer enters it.
update attempts set phase = :phase where message_id = :message_id and lease_id = :lease_id;

-- name: end_attempt
-- Record the end of an attempt.
update attempts set ended_at = :now, outcome = :outcome, reason = :reason
where message_id = :message_id and lease_id = :lease_id and ended_at is null;

-- name: end_attempt_late
-- Mark an attempt whose writer reported success after losing its lease.
update attempts set outcome = 'written_late' where message_id = :message_id and lease_id = :lease_id;

-- name: drop_attempt
-- Delete an attempt that does not count.
delete from attempts where message_id = :message_id and lease_id = :lease_id;

-- name: endpoint
-- row: EndpointRow
-- An endpoint by id.
select endpoint_id, name, kind, target, harness, repos, ack_mode, max_attempts, ack_timeout_ms, state, reason,
  activity, owner_pid, owner_start, resume_sha256, registered_at, last_seen, away_since
from endpoints where endpoint_id = :endpoint_id;

-- name: endpoint_named
-- row: EndpointRow
-- The live or stale endpoint with a name.
select endpoint_id, name, kind, target, harness, repos, ack_mode, max_attempts, ack_timeout_ms, state, reason,
  activity, owner_pid, owner_start, resume_sha256, registered_at, last_seen, away_since
from endpoints where name = :name and state in ('live', 'stale');

-- name: endpoint_last_named
-- row: EndpointRow
-- The most recently registered endpoint with a name, in any state.
select endpoint_id, name, kind, target, harness, repos, ack_mode, max_attempts, ack_timeout_ms, state, reason,
  activity, owner_pid, owner_start, resume_sha256, registered_at, last_seen, away_since
from endpoints where name = :name order by registered_at desc, endpoint_id desc limit 1;

-- name: ended_with_wakes
-- row: EndpointRow
-- Endpoints that are gone, and session endpoints that were replaced, if they have pending or unacknowledged wakes.
select endpoint_id, name, kind, target, harness, repos, ack_mode, max_attempts, ack_timeout_ms, state, reason,
  activity, owner_pid, owner_start, resume_sha256, registered_at, last_seen, away_since
from endpoints
where (state = 'gone' or (state = 'replaced' and kind = 'session')) and endpoint_id in (
  select endpoint_id from messages where state = 'pending'
  union select endpoint_id from messages where state = 'awaiting_ack')
order by registered_at, endpoint_id;

-- name: open_endpoints
-- row: EndpointRow
-- Every endpoint that has not ended, oldest first.
select endpoint_id, name, kind, target, harness, repos, ack_mode, max_attempts, ack_timeout_ms, state, reason,
  activity, owner_pid, owner_start, resume_sha256, registered_at, last_seen, away_since
from endpoints where state in ('live', 'stale') order by registered_at, endpoint_id;

-- name: all_endpoints
-- row: EndpointRow
-- Every endpoint, oldest first.
select endpoint_id, name, kind, target, harness, repos, ack_mode, max_attempts, ack_timeout_ms, state, reason,
  activity, owner_pid, owner_start, resume_sha256, registered_at, last_seen, away_since
from endpoints order by registered_at, endpoint_id limit 10000;

-- name: add_endpoint
-- Register an endpoint.
insert into endpoints (endpoint_id, name, kind, target, harness, repos, ack_mode, max_attempts, ack_timeout_ms,
  state, activity, owner_pid, owner_start, resume_sha256, registered_at, last_seen)
values (:endpoint_id, :name, :kind, :target, :harness, :repos, :ack_mode, :max_attempts, :ack_timeout_ms, :state,
  :activity, :owner_pid, :owner_start, :resume_sha256, :registered_at, :last_seen);

-- name: rename_endpoint
-- Update an endpoint whose process has switched to another session.
update endpoints set name = :name, target = :target where endpoint_id = :endpoint_id;

-- name: save_endpoint
-- Update an endpoint's state and activity.
update endpoints set state = :state, reason = :reason, activity = :activity, last_seen = :last_seen,
  away_since = :away_since where endpoint_id = :endpoint_id;

-- name: shift_endpoints
-- Shift endpoint timestamps after a clock jump.
update endpoints set away_since = away_since + :by, last_seen = last_seen + :by where state in ('live', 'stale');

-- name: message
-- row: MessageRow
-- A wake by id.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages where message_id = :message_id;

-- name: message_of_key
-- row: MessageRow
-- A wake by client and idempotency key.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages where client_id = :client_id and idempotency_key = :idempotency_key;

-- name: head
-- row: MessageRow
-- An endpoint's next wake: the oldest one that is due.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages
where endpoint_id = :endpoint_id and state = 'pending' and lease_id is null and next_attempt_at <= :now
order by seq limit 1;

-- name: head_with_metadata
-- row: MessageRow
-- An endpoint's oldest due wake that has this metadata.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages
where endpoint_id = :endpoint_id and state = 'pending' and lease_id is null and next_attempt_at <= :now
  and metadata = :metadata
order by seq limit 1;

-- name: leased_on
-- row: MessageRow
-- The wake that is being written to an endpoint.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages where endpoint_id = :endpoint_id and lease_id is not null;

-- name: unfinished_on
-- row: MessageRow
-- An endpoint's pending or unacknowledged wakes that are not being written.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages
where endpoint_id = :endpoint_id and state in ('pending', 'awaiting_ack') and lease_id is null order by seq;

-- name: awaiting
-- row: Awaiting
-- All wakes awaiting acknowledgement, with their endpoints.
select message_id, endpoint_id from messages where state = 'awaiting_ack';

-- name: leases_over
-- row: MessageRow
-- Wakes whose delivery lease has expired.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages where lease_id is not null and lease_expires_at <= :now order by seq limit :limit;

-- name: unanswered
-- row: MessageRow
-- Wakes whose acknowledgement deadline has passed.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages where state = 'awaiting_ack' and ack_deadline_at <= :now order by ack_deadline_at, seq limit :limit;

-- name: history_up
-- row: MessageRow
-- A page of wakes, oldest first.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages
where seq > :after and seq < :before
  and (:target_repo is null or target_repo = :target_repo) and (:endpoint_id is null or endpoint_id = :endpoint_id)
  and (:client_id is null or client_id = :client_id)
  and (:correlation_id is null or correlation_id = :correlation_id)
  and (:updated_after is null or updated_at > :updated_after)
  and (:states is null or instr(:states, ',' || state || ',') > 0)
order by seq limit :limit;

-- name: history_down
-- row: MessageRow
-- A page of wakes, newest first.
select seq, message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo, provenance, metadata,
  body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, attempt_count, total_attempts, retry_count,
  next_attempt_at, ack_deadline_at, lease_id, lease_expires_at, deferred_reason, deferred_since,
  last_failure_reason, created_at, updated_at, acknowledged_at, ack_source, ack_by, ack_note, ack_late
from messages
where seq > :after and seq < :before
  and (:target_repo is null or target_repo = :target_repo) and (:endpoint_id is null or endpoint_id = :endpoint_id)
  and (:client_id is null or client_id = :client_id)
  and (:correlation_id is null or correlation_id = :correlation_id)
  and (:updated_after is null or updated_at > :updated_after)
  and (:states is null or instr(:states, ',' || state || ',') > 0)
order by seq desc limit :limit;

-- name: due_endpoints
-- row: Due
-- Live or stale endpoints that have a wake due and none being written.
select endpoint_id, state from endpoints
where state in ('live', 'stale') and exists (
    select 1 from messages where messages.endpoint_id = endpoints.endpoint_id and messages.state = 'pending'
      and lease_id is null and next_attempt_at <= :now)
  and not exists (
    select 1 from messages where messages.endpoint_id = endpoints.endpoint_id and lease_id is not null)
order by endpoint_id;

-- name: next_due
-- row: Scalar
-- The earliest upcoming attempt, acknowledgement deadline or lease expiry.
select min(at) as value from (
  select min(next_attempt_at) as at from messages join endpoints using (endpoint_id)
  where messages.state = 'pending' and lease_id is null and endpoints.state in ('live', 'stale')
  union all select min(ack_deadline_at) from messages where state = 'awaiting_ack'
  union all select min(lease_expires_at) from messages where lease_id is not null);

-- name: pending_on
-- row: Scalar
-- Count an endpoint's pending wakes.
select count(*) as value from messages where endpoint_id = :endpoint_id and state = 'pending';

-- name: by_state
-- row: Count
-- Count wakes by state.
select state as name, count(*) as number from messages group by state;

-- name: deferred
-- row: Count
-- Count deferred wakes by reason. An ended endpoint overrides the stored reason.
select case when endpoints.state in ('live', 'stale') then deferred_reason else 'endpoint_' || endpoints.state end
  as name, count(*) as number
from messages join endpoints using (endpoint_id)
where messages.state = 'pending' and (deferred_reason is not null or endpoints.state not in ('live', 'stale'))
group by 1;

-- name: oldest_pending
-- row: Scalar
-- The creation time of the oldest pending wake.
select min(created_at) as value from messages where state = 'pending';

-- name: last_message
-- row: Scalar
-- The sequence number of the newest wake.
select coalesce(max(seq), 0) as value from messages;

-- name: add_message
-- Insert a new wake.
insert into messages (message_id, client_id, idempotency_key, correlation_id, sender_repo, target_repo,
  provenance, metadata, body, endpoint_id, ack_mode, max_attempts, ack_timeout_ms, state, next_attempt_at,
  created_at, updated_at)
values (:message_id, :client_id, :idempotency_key, :correlation_id, :sender_repo, :target_repo, :provenance,
  :metadata, :body, :endpoint_id, :ack_mode, :max_attempts, :ack_timeout_ms, 'pending', :now, :now, :now);

-- name: save_message
-- Update a wake's delivery state.
update messages set endpoint_id = :endpoint_id, ack_mode = :ack_mode, max_attempts = :max_attempts,
  ack_timeout_ms = :ack_timeout_ms, state = :state, attempt_count = :attempt_count,
  total_attempts = :total_attempts, retry_count = :retry_count, next_attempt_at = :next_attempt_at,
  ack_deadline_at = :ack_deadline_at, lease_id = :lease_id, lease_expires_at = :lease_expires_at,
  deferred_reason = :deferred_reason, deferred_since = :deferred_since,
  last_failure_reason = :last_failure_reason, updated_at = :updated_at, acknowledged_at = :acknowledged_at,
  ack_source = :ack_source, ack_by = :ack_by, ack_note = :ack_note, ack_late = :ack_late
where seq = :seq;

-- name: bodies_unlike
-- row: Body
-- A client's wakes whose body lacks a prefix.
select message_id, body from messages where client_id = :client_id and instr(body, :prefix) <> 1;

-- name: save_body
-- Replace a wake's body.
update messages set body = :body where message_id = :message_id;

-- name: shift_messages
-- Shift all open deadlines after a clock jump.
update messages set next_attempt_at = next_attempt_at + :by, ack_deadline_at = ack_deadline_at + :by,
  lease_expires_at = lease_expires_at + :by, deferred_since = deferred_since + :by
where state in ('pending', 'awaiting_ack');

-- name: instance
-- row: Text
-- The id of this message store.
select value from meta where name = 'instance';

-- name: events_after
-- row: EventRow
-- A page of events after a sequence number.
select seq, at, type, message_id, endpoint_id, data from events where seq > :after order by seq limit :limit;

-- name: last_event
-- row: Scalar
-- The sequence number of the newest event.
select coalesce(max(seq), 0) as value from events;

-- name: add_event
-- Append an event.
insert into events (at, type, message_id, endpoint_id, data)
values (:at, :type, :message_id, :endpoint_id, :data);

-- name: drop_events
-- Delete old events.
delete from events where seq <= :upto;

-- name: set_alias
-- Create or replace an alias.
insert or replace into aliases (name, endpoint_id, repo) values (:name, :endpoint_id, :repo);

-- name: aliases_of
-- row: Text
-- The aliases of an endpoint, and of its repositories (a JSON array).
select name as value from aliases
where endpoint_id = :endpoint_id or repo in (select value from json_each(:repos)) order by name;

-- name: inherit_aliases
-- Give a new endpoint the aliases of earlier endpoints with the same name, as when a conversation is resumed.
update aliases set endpoint_id = :endpoint_id
where (select e.name from endpoints e where e.endpoint_id = aliases.endpoint_id) = :name;
