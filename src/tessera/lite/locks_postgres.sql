-- What a verb locks before it reads a row, other than a task's, that it decides by and another one may change. A lock is
-- a statement of its own: the one that follows sees what was committed while it waited. Of several rows, those of one
-- table are locked in the order of their keys.

-- name: claim_named
-- A claim that is about to be settled, or to be told of.
select c.state from claims c where c.claim_id = :claim_id for no key update;

-- name: request_keyed
-- A call that may be under way elsewhere.
select r.until from claim_requests r
where r.workspace_id = :workspace_id and r.agent_id = :agent_id and r.target = :target
  and r.idempotency_sha256 = :idempotency_sha256
for no key update;

-- name: topic_head
-- All topics: a consensus time is given once, whatever the topic.
select pg_advisory_xact_lock(1413829459, 4);

-- name: next_requirement
-- New requirements are numbered one at a time, so that concurrent definitions wait instead of colliding.
select pg_advisory_xact_lock(1413829459, 8);
