-- Row locks that are taken before the statement of the same name reads a row that another transaction could
-- change. Each lock is a separate statement, so the read that follows sees whatever was committed during the
-- wait.

-- name: claim_named
-- Lock a claim before settling or replaying it.
select c.state from claims c where c.claim_id = :claim_id for no key update;

-- name: request_keyed
-- Lock an idempotency record, whose request may be running in another process.
select r.until from claim_requests r
where r.workspace_id = :workspace_id and r.agent_id = :agent_id and r.target = :target
  and r.idempotency_sha256 = :idempotency_sha256
for no key update;

-- name: topic_head
-- Lock all topics, because consensus times must be unique across topics.
select pg_advisory_xact_lock(1413829459, 4);
