-- name: workspaces_page
-- row: WorkspaceRow
-- List workspaces by id. If :only is not null, list only that workspace.
select * from workspaces
where workspace_id > :after and (cast(:only as text) is null or workspace_id = :only)
order by workspace_id limit :limit;

-- name: define_workspace
-- Create or rename a workspace. An existing workspace keeps its secret.
insert into workspaces (workspace_id, name, secret, created_at) values (:workspace_id, :name, :secret, :now)
on conflict (workspace_id) do update set name = excluded.name;

-- name: assign_queue
-- Assign an unassigned queue to a workspace.
update queues set workspace_id = :workspace_id where queue = :queue and workspace_id is null;

-- name: has_tasks
-- row: Scalar
-- Return 1 if a queue has ever had a task, and 0 otherwise.
select count(*) as value from (select 1 from lanes where queue = :queue limit 1) one;

-- name: queues_of_workspace
-- row: Text
-- List a workspace's queues by name.
select name as value from queues where workspace_id = :workspace_id order by name;

-- name: role_named
-- row: RoleRow
-- remembered until: define_role
-- Find a role in a workspace.
select * from roles where workspace_id = :workspace_id and role_id = :role_id;

-- name: roles_of
-- row: RoleRow
-- List a workspace's roles by id.
select * from roles where workspace_id = :workspace_id order by role_id;

-- name: role_of_topic
-- row: RoleRow
-- Find the role that uses a topic.
select * from roles where topic_id = :topic_id;

-- name: define_role
-- Create or update a role. An existing role keeps its topic.
insert into roles (workspace_id, role_id, name, topic_id, lease_seconds, accounts)
values (:workspace_id, :role_id, :name, :topic_id, :lease_seconds, :accounts)
on conflict (workspace_id, role_id) do update set
  name = excluded.name, lease_seconds = excluded.lease_seconds, accounts = excluded.accounts;

-- name: agent_named
-- row: AgentRow
-- remembered until: define_agent
-- Find an agent in a workspace.
select * from agents where workspace_id = :workspace_id and agent_id = :agent_id;

-- name: agents_of
-- row: AgentRow
-- List a workspace's agents by id.
select * from agents where workspace_id = :workspace_id order by agent_id;

-- name: define_agent
-- Create or update an agent.
insert into agents (workspace_id, agent_id, role_ids, capabilities, active)
values (:workspace_id, :agent_id, :role_ids, :capabilities, :active)
on conflict (workspace_id, agent_id) do update set
  role_ids = excluded.role_ids, capabilities = excluded.capabilities, active = excluded.active;

-- name: requirements_of_queue
-- row: RequirementRow
-- remembered until: add_requirement
-- List the requirements of a queue's current and past tasks.
select * from requirements where queue = :queue order by requirement;

-- name: heads_to_win
-- row: TaskRow
-- Find the first ready task with any of the requirements in a JSON array. Skips the tasks in :tried and,
-- unless :contested is 1, tasks that have a claim in progress.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from json_each(:requirements) j
  cross join tasks t on t.serial in (
    select serial from tasks r where r.requirement = j.value and r.state = 0 and r.due is null
      and r.serial not in (select value from json_each(:tried))
      and (:contested = 1 or not exists (
        select 1 from claims c where c.serial = r.serial and c.fencing_token = r.fencing_token + 1 and c.state = 0))
    order by r.priority desc, r.created_at, r.task_id limit 1)
  cross join lanes l on l.lane = t.lane
order by t.priority desc, t.created_at, t.task_id limit 1;

-- name: head_to_win
-- row: TaskRow
-- A faster form of `heads_to_win` for the common case of a single requirement.
select t.*, l.kind, l.effect, null as worker, null as key_id, null as claim_key, null as claimed_at,
  null as expires_at, null as hard_expires_at
from tasks t cross join lanes l on l.lane = t.lane
where t.requirement = :requirement and t.state = 0 and t.due is null
  and t.serial not in (select value from json_each(:tried))
  and (:contested = 1 or not exists (
    select 1 from claims c where c.serial = t.serial and c.fencing_token = t.fencing_token + 1 and c.state = 0))
order by t.priority desc, t.created_at, t.task_id limit 1;

-- name: claim_named
-- row: ClaimRow
-- Find a claim by id.
select * from claims where claim_id = :claim_id;

-- name: contest_starts_after
-- row: Scalar
-- Return a sequence number that precedes every message of a contest: the one recorded by its earliest claim,
-- or the topic's last known position if it has no claims yet.
select coalesce(
  (select min(after_sequence) from claims where serial = :serial and fencing_token = :fencing_token),
  (select max(sequence_number) from claims where topic_id = :topic_id and sequence_number is not null), 0) as value;

-- name: reserve_claim
-- Insert a claim before its message is sent.
insert into claims (claim_id, workspace_id, serial, fencing_token, role_id, agent_id, key_id, target, lease_seconds,
                    idempotency_sha256, state, reserved_at, message, topic_id, after_sequence)
values (:claim_id, :workspace_id, :serial, :fencing_token, :role_id, :agent_id, :key_id, :target, :lease_seconds,
        :idempotency_sha256, 0, :reserved_at, :message, :topic_id, :after_sequence);

-- name: settle_claim
-- Record a reserved claim's final state, and its position in the log if it has one.
update claims set state = :state, settled_at = :settled_at, event_id = :event_id, sequence_number = :sequence_number,
  consensus_timestamp = :consensus_timestamp, running_hash = :running_hash, transaction_id = :transaction_id,
  proof_status = :proof_status
where claim_id = :claim_id and state = 0;

-- name: add_usage_event
-- Record that a claim wrote a message to the log.
insert into usage_events (event_id, workspace_id, claim_id, agent_id, type, at)
values (:event_id, :workspace_id, :claim_id, :agent_id, :type, :at);

-- name: claims_left_behind
-- row: ClaimRow
-- List claims that were reserved by the given time and are still unsettled, oldest first.
select * from claims where state = 0 and reserved_at <= :before order by reserved_at, claim_id limit :limit;

-- name: claims_page
-- row: ClaimListRow
-- List claims, oldest first. A null filter matches everything.
select c.*, t.task_id, q.name as queue_id
from claims c cross join tasks t on t.serial = c.serial cross join queues q on q.queue = t.queue
where c.claim_id > :after and (cast(:workspace_id as text) is null or c.workspace_id = :workspace_id)
  and (cast(:topic_id as text) is null or c.topic_id = :topic_id)
  and (cast(:state as bigint) is null or c.state = :state)
order by c.claim_id limit :limit;

-- name: claims_page_of_task
-- row: ClaimListRow
-- List one task's claims, oldest first. A null filter matches everything.
select c.*, t.task_id, q.name as queue_id
from tasks t cross join claims c on c.serial = t.serial cross join queues q on q.queue = t.queue
where t.task_id = :task_id and c.claim_id > :after
  and (cast(:workspace_id as text) is null or c.workspace_id = :workspace_id)
  and (cast(:topic_id as text) is null or c.topic_id = :topic_id)
  and (cast(:state as bigint) is null or c.state = :state)
order by c.claim_id limit :limit;

-- name: request_keyed
-- row: RequestRow
-- Find the idempotency record of a claim request.
select * from claim_requests
where workspace_id = :workspace_id and agent_id = :agent_id and target = :target
  and idempotency_sha256 = :idempotency_sha256;

-- name: save_request
-- Store a claim request's response, or the claim that is in progress for it.
insert into claim_requests (workspace_id, agent_id, target, idempotency_sha256, body_sha256, claim_id, answer, until)
values (:workspace_id, :agent_id, :target, :idempotency_sha256, :body_sha256, :claim_id, :answer, :until)
on conflict (workspace_id, agent_id, target, idempotency_sha256) do update set
  body_sha256 = excluded.body_sha256, claim_id = excluded.claim_id, answer = excluded.answer, until = excluded.until;

-- name: forget_requests
-- Delete a batch of expired idempotency records, except those whose claim is still in progress.
delete from claim_requests where (workspace_id, agent_id, target, idempotency_sha256) in (
  select workspace_id, agent_id, target, idempotency_sha256 from claim_requests r
  where r.until <= :now and not exists (select 1 from claims c where c.claim_id = r.claim_id and c.state = 0)
  order by r.until limit :limit);

-- name: request_to_forget
-- row: Scalar
-- Find an idempotency record that `forget_requests` would delete.
select r.until as value from claim_requests r
where r.until <= :now and not exists (select 1 from claims c where c.claim_id = r.claim_id and c.state = 0)
order by r.until limit 1;

-- name: topics_of_roles
-- row: RoleTopic
-- List the topics of all roles, or only the given topic, with their trusted accounts.
select topic_id, workspace_id, role_id, accounts from roles
where cast(:topic_id as text) is null or topic_id = :topic_id order by topic_id;

-- name: topics_of_role_id
-- row: RoleTopic
-- Find the topic of a role id, in one workspace or in all. Two rows are enough to detect ambiguity.
select topic_id, workspace_id, role_id, accounts from roles
where role_id = :role_id and (cast(:workspace_id as text) is null or workspace_id = :workspace_id) order by workspace_id limit 2;

-- name: last_place
-- row: Scalar
-- Return the highest sequence number in a topic that any claim refers to.
select coalesce(max(sequence_number), 0) as value from claims
where topic_id = :topic_id and sequence_number is not null;

-- name: claims_placed
-- row: PlacedClaim
-- List the claims in a range of a topic's sequence numbers, with the values needed to rebuild their messages.
select c.claim_id, c.state, c.workspace_id, w.secret, q.name as queue_id, c.role_id, t.task_id, c.agent_id,
  c.fencing_token, c.lease_seconds, c.idempotency_sha256, c.reserved_at, c.sequence_number, c.consensus_timestamp,
  c.running_hash, c.proof_status
from claims c cross join tasks t on t.serial = c.serial cross join queues q on q.queue = t.queue
  cross join workspaces w on w.workspace_id = c.workspace_id
where c.topic_id = :topic_id and c.sequence_number > :after and c.sequence_number <= :through
order by c.sequence_number limit :limit;

-- name: claims_known
-- row: Text
-- Return those claim ids from a JSON array that exist.
select c.claim_id as value from json_each(:claim_ids) j cross join claims c on c.claim_id = j.value;

-- name: topics_pending
-- row: Text
-- List the topics that have pending proofs.
select distinct topic_id as value from claims where proof_status = 'pending' order by topic_id;

-- name: proofs_pending
-- row: PendingProof
-- List a topic's next pending proofs by sequence number.
select claim_id, message, sequence_number, consensus_timestamp, running_hash from claims
where proof_status = 'pending' and topic_id = :topic_id and sequence_number > :after
order by sequence_number limit :limit;

-- name: verified_before
-- row: VerifiedPlace
-- Find a topic's last verified position before a sequence number.
select sequence_number, consensus_timestamp, running_hash from claims
where topic_id = :topic_id and sequence_number < :before and proof_status = 'verified'
order by sequence_number desc limit 1;

-- name: verify_proof
-- Mark a pending proof as verified and store its consensus time.
update claims set proof_status = 'verified', consensus_timestamp = :consensus_timestamp
where claim_id = :claim_id and proof_status = 'pending';

-- name: topic_head
-- row: TopicRow
-- Read a local topic's head, the latest consensus time in any topic, and the store's id.
select t.sequence_number, t.running_hash, (select max(consensus_ns) from topics) as latest_ns,
  (select value from meta where name = 'store_id') as store_id
from (select 1 as one) o left join topics t on t.topic_id = :topic_id;

-- name: own_id
-- row: Text
-- Read the store's id.
select value from meta where name = 'store_id';

-- name: add_topic
-- Create a topic's head, unless another transaction already did.
insert into topics (topic_id, sequence_number, consensus_ns, running_hash)
values (:topic_id, :sequence_number, :consensus_ns, :running_hash) on conflict (topic_id) do nothing;

-- name: move_topic
-- Advance a topic's head, unless it has changed since it was read.
update topics
set sequence_number = :sequence_number, consensus_ns = :consensus_ns, running_hash = :running_hash
where topic_id = :topic_id and sequence_number = :before;

-- name: add_topic_message
-- Insert a message into a topic.
insert into topic_messages (topic, sequence_number, consensus_ns, payer, message, running_hash)
values ((select topic from topics where topic_id = :topic_id), :sequence_number, :consensus_ns, :payer, :message,
  :running_hash);

-- name: topic_messages
-- row: TopicMessageRow
-- List a topic's messages after a sequence number.
select sequence_number, consensus_ns, payer, message, running_hash from topic_messages
where topic = (select topic from topics where topic_id = :topic_id) and sequence_number > :after
order by sequence_number limit :limit;

-- name: mirror_state
-- row: Text
-- Read what is recorded about a mirror node's failure, as JSON.
select value from meta where name = :name;
