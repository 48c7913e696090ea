-- name: numbers
-- row: Numbers
-- The highest event, token, result, feed cursor or epoch number issued, the latest timestamp, and the last
-- event.
select greatest(coalesce((select max(seq) from events), 0), coalesce((select max(fencing_token) from tasks), 0),
    coalesce((select max(result) from results), 0), coalesce((select max(head) from feeds), 0),
    coalesce((select value from meta where name = 'epoch'), 0)) as highest,
  coalesce((select max(value) from (select value from meta where name = 'last_instant'
    union all select at from (select at from events order by seq desc limit 1) e) i), 0) as last_instant,
  coalesce((select max(seq) from events), 0) as last_seq,
  (select at from events order by seq desc limit 1) as last_event_at;

-- name: revoked_keys
-- row: Text
-- The ids of revoked API keys, as a JSON array.
select coalesce(json_agg(key_id), '[]')::text as value from keys where revoked_at is not null;

-- name: restore_sizes
-- row: RestoreSizes
-- Counts of what a restore will change: unfinished tasks, keys in :revoked, unused approvals and feeds.
select (select count(*) from tasks where state < 3) as unfinished,
  (select count(*) from keys where revoked_at is null
   and key_id in (select json_array_elements_text(cast(:revoked as json)))) as keys,
  (select count(*) from approvals where key_id is null and expires_at > :now) as approvals,
  (select count(*) from feeds) as feeds;

-- name: append_event_numbered
-- Append an event with an explicit sequence number, which must exceed all earlier ones, under the event log's
-- lock. Result numbers also continue from it.
with alone as materialized (select pg_advisory_xact_lock(1413829459, 2))
insert into events (seq, at, type, data)
select setval(pg_get_serial_sequence('results', 'result'), cast(:seq as bigint)), cast(:at as bigint),
  cast(:type as smallint), :data
from alone;

-- name: revoke_keys
-- Revoke the API keys that the replaced store had revoked (a JSON array of ids).
update keys set revoked_at = :now
where revoked_at is null and key_id in (select json_array_elements_text(cast(:revoked as json)));

-- name: pages_wrong
-- row: Text
-- Checksum failures since the statistics were last reset, and invalid indexes. Returns the single row `ok` if
-- there are none.
with found (value) as (
  select checksum_failures || ' pages of the database did not match their checksums'
  from pg_stat_database where datname = current_database() and checksum_failures > 0
  union all
  select 'the index ' || c.relname || ' is not valid: reindex it'
  from pg_index i join pg_class c on c.oid = i.indexrelid join pg_namespace n on n.oid = c.relnamespace
  where n.nspname = current_schema() and not i.indisvalid
)
select value from found union all select 'ok' where not exists (select 1 from found);

-- name: references_wrong
-- row: ProblemRow
-- Rows with a dangling foreign key.
select r.thing, 'refers to a missing row in ' || r.parent as says
from (
  select 'tasks row ' || t.serial as thing, 'queues' as parent from tasks t
  where not exists (select 1 from queues q where q.queue = t.queue)
  union all
  select 'tasks row ' || t.serial, 'lanes' from tasks t where not exists (select 1 from lanes l where l.lane = t.lane)
  union all
  select 'tasks row ' || t.serial, 'tasks' from tasks t
  where t.parent is not null and not exists (select 1 from tasks p where p.serial = t.parent)
  union all
  select 'tasks row ' || t.serial, 'tasks' from tasks t
  where t.requeued_from is not null and not exists (select 1 from tasks d where d.serial = t.requeued_from)
  union all
  select 'count_slots row ' || c.queue, 'queues' from count_slots c
  where not exists (select 1 from queues q where q.queue = c.queue)
  union all
  select 'lanes row ' || l.lane, 'queues' from lanes l where not exists (select 1 from queues q where q.queue = l.queue)
  union all
  select 'leases row ' || h.serial, 'tasks' from leases h
  where not exists (select 1 from tasks t where t.serial = h.serial)
  union all
  select 'leases row ' || h.serial, 'queues' from leases h
  where not exists (select 1 from queues q where q.queue = h.queue)
  union all
  select 'briefs row ' || b.serial, 'tasks' from briefs b
  where not exists (select 1 from tasks t where t.serial = b.serial)
  union all
  select 'task_deps row ' || d.dependency || ' ' || d.dependent, 'tasks' from task_deps d
  where not exists (select 1 from tasks t where t.serial = d.dependency)
     or not exists (select 1 from tasks t where t.serial = d.dependent)
  union all
  select 'steps row ' || s.serial || ' ' || s.number, 'tasks' from steps s
  where not exists (select 1 from tasks t where t.serial = s.serial)
  union all
  select 'step_blobs row ' || b.serial || ' ' || b.sha256, 'tasks' from step_blobs b
  where not exists (select 1 from tasks t where t.serial = b.serial)
  union all
  select 'task_waits row ' || w.serial, 'tasks' from task_waits w
  where not exists (select 1 from tasks t where t.serial = w.serial)
  union all
  select 'task_messages row ' || m.serial || ' ' || m.number, 'tasks' from task_messages m
  where not exists (select 1 from tasks t where t.serial = m.serial)
  union all
  select 'group_members row ' || m.serial || ' ' || m.origin, 'tasks' from group_members m
  where not exists (select 1 from tasks t where t.serial = m.serial)
  union all
  select 'task_labels row ' || x.serial || ' ' || x.label, 'tasks' from task_labels x
  where not exists (select 1 from tasks t where t.serial = x.serial)
  union all
  select 'task_keys row ' || k.serial, 'tasks' from task_keys k
  where not exists (select 1 from tasks t where t.serial = k.serial)
  union all
  select 'missing_inputs row ' || m.serial, 'tasks' from missing_inputs m
  where not exists (select 1 from tasks t where t.serial = m.serial)
  union all
  select 'task_inputs row ' || i.serial || ' ' || i.park, 'tasks' from task_inputs i
  where not exists (select 1 from tasks t where t.serial = i.serial)
  union all
  select 'alert_tasks row ' || a.alert_id || ' ' || a.serial, 'tasks' from alert_tasks a
  where not exists (select 1 from tasks t where t.serial = a.serial)
  union all
  select 'alert_tasks row ' || a.alert_id || ' ' || a.serial, 'alerts' from alert_tasks a
  where not exists (select 1 from alerts x where x.alert_id = a.alert_id)
  union all
  select 'alert_messages row ' || m.alert_id || ' ' || m.channel, 'alerts' from alert_messages m
  where not exists (select 1 from alerts x where x.alert_id = m.alert_id)
  union all
  select 'park_schemas row ' || s.serial || ' ' || s.park, 'tasks' from park_schemas s
  where not exists (select 1 from tasks t where t.serial = s.serial)
  union all
  select 'transcripts row ' || x.serial || ' ' || x.position, 'tasks' from transcripts x
  where not exists (select 1 from tasks t where t.serial = x.serial)
  union all
  select 'notes row ' || n.note, 'tasks' from notes n
  where n.serial is not null and not exists (select 1 from tasks t where t.serial = n.serial)
  union all
  select 'notes row ' || n.note, 'queues' from notes n where not exists (select 1 from queues q where q.queue = n.queue)
  union all
  select 'questions row ' || s.question, 'tasks' from questions s
  where not exists (select 1 from tasks t where t.serial = s.serial)
  union all
  select 'questions row ' || s.question, 'queues' from questions s
  where not exists (select 1 from queues q where q.queue = s.queue)
  union all
  select 'progress row ' || p.serial, 'tasks' from progress p
  where not exists (select 1 from tasks t where t.serial = p.serial)
  union all
  select 'instructions row ' || i.queue || ' ' || i.kind || ' ' || i.version, 'queues' from instructions i
  where not exists (select 1 from queues q where q.queue = i.queue)
  union all
  select 'instructions_shown row ' || w.queue || ' ' || w.worker || ' ' || w.kind, 'queues' from instructions_shown w
  where not exists (select 1 from queues q where q.queue = w.queue)
  union all
  select 'results row ' || r.result, 'tasks' from results r
  where not exists (select 1 from tasks t where t.serial = r.serial)
  union all
  select 'jobs row ' || j.job, 'tasks' from jobs j where not exists (select 1 from tasks t where t.serial = j.serial)
  union all
  select 'objects row ' || o.bucket || ' ' || o.key || ' ' || o.version, 'buckets' from objects o
  where not exists (select 1 from buckets b where b.bucket = o.bucket)
  union all
  select 'objects row ' || o.bucket || ' ' || o.key || ' ' || o.version, 'blobs' from objects o
  where not exists (select 1 from blobs b where b.sha256 = o.sha256)
  union all
  select 'object_heads row ' || h.bucket || ' ' || h.key, 'buckets' from object_heads h
  where not exists (select 1 from buckets b where b.bucket = h.bucket)
  union all
  select 'feed_items row ' || i.feed || ' ' || i.cursor, 'feeds' from feed_items i
  where not exists (select 1 from feeds f where f.feed = i.feed)
  union all
  select 'topic_messages row ' || m.topic || ' ' || m.sequence_number, 'topics' from topic_messages m
  where not exists (select 1 from topics t where t.topic = m.topic)
  union all
  select 'reflexes row ' || x.noun, 'nouns' from reflexes x
  where not exists (select 1 from nouns n where n.noun = x.noun)
  union all
  select 'tasks row ' || t.serial, 'requirements' from tasks t
  where t.requirement is not null and not exists (select 1 from requirements q where q.requirement = t.requirement)
  union all
  select 'queues row ' || q.queue, 'workspaces' from queues q
  where q.workspace_id is not null and not exists (select 1 from workspaces w where w.workspace_id = q.workspace_id)
  union all
  select 'roles row ' || o.workspace_id || ' ' || o.role_id, 'workspaces' from roles o
  where not exists (select 1 from workspaces w where w.workspace_id = o.workspace_id)
  union all
  select 'agents row ' || a.workspace_id || ' ' || a.agent_id, 'workspaces' from agents a
  where not exists (select 1 from workspaces w where w.workspace_id = a.workspace_id)
  union all
  select 'requirements row ' || q.requirement, 'queues' from requirements q
  where not exists (select 1 from queues u where u.queue = q.queue)
  union all
  select 'claims row ' || c.claim_id, 'tasks' from claims c
  where not exists (select 1 from tasks t where t.serial = c.serial)
  union all
  select 'claims row ' || c.claim_id, 'workspaces' from claims c
  where not exists (select 1 from workspaces w where w.workspace_id = c.workspace_id)
  union all
  select 'removed_tasks row ' || r.leaf, 'lanes' from removed_tasks r
  where not exists (select 1 from lanes l where l.lane = r.lane)
  union all
  select 'removed_keys row ' || k.leaf, 'removed_tasks' from removed_keys k
  where not exists (select 1 from removed_tasks r where r.leaf = k.leaf)
  union all
  select 'removed_label_costs row ' || c.day || ' ' || c.queue, 'queues' from removed_label_costs c
  where not exists (select 1 from queues q where q.queue = c.queue)
  union all
  select 'removed_costs row ' || c.day || ' ' || c.queue, 'queues' from removed_costs c
  where not exists (select 1 from queues q where q.queue = c.queue)
  union all
  select 'usage_events row ' || u.event_id, 'claims' from usage_events u
  where not exists (select 1 from claims c where c.claim_id = u.claim_id)
) r;

-- name: briefs_page
-- row: BriefToCheck
-- A page of tasks with their briefs, as bytes.
select t.serial, t.task_id, b.sha256, convert_to(b.brief, 'UTF8') as brief
from tasks t left join briefs b on b.serial = t.serial
where t.serial > :after order by t.serial limit :limit;

-- name: results_page
-- row: ResultToCheck
-- A page of results with their task ids. Text is returned as bytes, as on the other engines.
select r.result, r.serial, t.task_id, r.fencing_token, r.ok, convert_to(r.output, 'UTF8') as output,
  case when r.error ~ ('^' || chr(64976) || '\\x([0-9a-f]{2})+$') then decode(substr(r.error, 4), 'hex')
  else convert_to(r.error, 'UTF8') end as error, r.sha256
from results r left join tasks t on t.serial = r.serial
where r.result > :after order by r.result limit :limit;

-- name: nouns_unindexed
-- row: ProblemRow
-- Search entries that are missing from the full-text index.
select 'noun ' || n.place || '/' || n.key as thing, 'is missing from the full-text index' as says
from nouns n where not exists (select 1 from nouns_words w where w.noun = n.noun);

-- name: sizes_to_check
-- row: Sizes
-- Row counts, for progress reporting and the totals of each check.
select (select count(*) from tasks) as tasks, (select count(*) from results) as results,
  (select count(*) from leases) as leases, (select count(*) from record_heads) as records,
  (select count(*) from queues) as queues,
  (select count(*) from events) as events,
  coalesce((select sum(removed) from retention_progress where what = 'events'), 0)::bigint as events_removed,
  (select count(*) from removed_tasks) as removed, (select count(*) from budgets) as budgets;

-- name: restores
-- row: RestoredAt
-- The sequence number of each restore event and of the event before it.
select seq, (data::json ->> 'last_seq')::bigint as last_seq from events where type = :restored order by seq;

-- name: removed_keys_wrong
-- row: ProblemRow
-- Idempotency keys of removed tasks that have no result, and results whose key is missing.
select 'key ' || encode(k.key, 'hex') as thing, 'refers to a result that does not exist' as says
from removed_keys k left join removed_tasks r on r.leaf = k.leaf where coalesce(r.has_own_key, 0) = 0
union all
select 'leaf ' || r.leaf, 'is missing its idempotency key' from removed_tasks r
where r.has_own_key = 1 and not exists (select 1 from removed_keys k where k.leaf = r.leaf);

-- name: exported_results
-- row: ExportedResult
-- The results of the given tasks (a JSON array of serials), in order. Text is returned as bytes, because it
-- may be damaged.
select r.result, r.idempotency_key, r.fencing_token, r.worker, r.ok, convert_to(r.output, 'UTF8') as output,
  case when r.error ~ ('^' || chr(64976) || '\\x([0-9a-f]{2})+$') then decode(substr(r.error, 4), 'hex')
  else convert_to(r.error, 'UTF8') end as error, r.sha256, r.submitted_at, r.serial, r.state
from json_array_elements_text(cast(:serials as json)) j (value)
  join results r on r.serial = j.value::bigint order by r.serial, r.result;

-- name: exported_inputs
-- row: ExportedInput
-- The inputs that resumed the given tasks (a JSON array of serials).
select i.park, i.input, i.resumed_at, i.serial, i.key_id
from json_array_elements_text(cast(:serials as json)) j (value) join task_inputs i on i.serial = j.value::bigint order by i.serial, i.park;

-- name: exported_questions
-- row: ExportedQuestion
-- The questions and answers of the given tasks (a JSON array of serials).
select q.serial, q.question_id, q.park, q.fencing_token, q.worker, q.key_id, q.text, q.answer_schema, q.asked_at, q.answer,
  q.answered_by, q.answer_key, q.answered_at, q.wait_key, q.expires_at, q.is_withdrawn, q.purpose, q.subject, q.closed_as
from json_array_elements_text(cast(:serials as json)) j (value) join questions q on q.serial = j.value::bigint order by q.serial, q.question;

-- name: has_declared_meanings
-- row: Scalar
-- A row if the given queues (a JSON array of numbers) have labels, or a question or note with a declared meaning.
select 1 as value from questions
where coalesce(subject, closed_as) is not null and queue in (select json_array_elements_text(cast(:queues as json))::bigint)
union all
select 1 from notes where kind is not null and queue in (select json_array_elements_text(cast(:queues as json))::bigint)
union all
select 1 from task_labels where lane in (select lane from lanes where queue in (select json_array_elements_text(cast(:queues as json))::bigint))
union all
select 1 from removed_label_costs where queue in (select json_array_elements_text(cast(:queues as json))::bigint)
limit 1;

-- name: exported_notes
-- row: ExportedNote
-- The notes on the given tasks (a JSON array of serials).
select n.note, n.serial, n.queue, n.note_id, n.worker, n.key_id, n.text, n.created_at, n.kind, n.subject
from json_array_elements_text(cast(:serials as json)) j (value) join notes n on n.serial = j.value::bigint order by n.serial, n.note;

-- name: exported_jobs
-- row: JobRow
-- The model jobs of the given tasks (a JSON array of serials).
select m.job, m.job_id, m.serial, m.fencing_token, m.key_id, m.model, m.status, m.usage, m.cost_usd, m.created_at,
  m.updated_at, m.worker, t.task_id, t.queue
from json_array_elements_text(cast(:serials as json)) j (value) join jobs m on m.serial = j.value::bigint
  join tasks t on t.serial = m.serial order by m.serial, m.job;

-- name: exported_queue_notes
-- row: ExportedNote
-- A page of the queue-level notes of the given queues (a JSON array of numbers).
select n.note, n.serial, n.queue, n.note_id, n.worker, n.key_id, n.text, n.created_at, n.kind, n.subject
from notes n where n.serial is null and n.note > :after and n.queue in (select json_array_elements_text(cast(:queues as json))::bigint)
order by n.note limit :limit;

-- name: uses_wrong
-- row: ProblemRow
-- Resources whose stored lease counts (shared, exclusive, on a nested resource) differ from the actual
-- counts.
select 'resource ' || resource as thing,
  'has stored lease counts ' || kept || ' (shared, exclusive, nested), but the actual counts are ' || counted as says
from (
  select s.resource, s.leased || ', ' || s.alone || ', ' || s.inside as kept,
    coalesce(u.leased, 0) || ', ' || coalesce(u.alone, 0) || ', ' || coalesce(u.inside, 0) as counted
  from limit_states s left join (
    select t.queue, substr(j.value, 2) as resource, count(*) filter (where substr(j.value, 1, 1) = '+') as leased,
      count(*) filter (where substr(j.value, 1, 1) = '!') as alone,
      count(*) filter (where substr(j.value, 1, 1) = '/') as inside
    from tasks t join lateral json_array_elements_text(cast(t.uses as json)) j (value) on true
    where t.state = 1 and t.uses is not null
    group by t.queue, substr(j.value, 2)) u on u.queue = s.queue and u.resource = s.resource
  where s.resource <> ''
) r where kept <> counted;

-- name: exported_details
-- row: TaskDetails
-- The relatives, park schema, unique key and progress of the given tasks (a JSON array of serials).
select t.serial, p.task_id as parent_id, d.task_id as requeued_from, s.input_schema,
  coalesce(u.unique_key, k.unique_key) as unique_key, coalesce(u.after_end, k.after_end) as after_end,
  case when u.queue = t.queue then 1 else 0 end as holds_key,
  case when m.serial is null then 0 else 1 end as missing_inputs,
  g.fencing_token as progress_token, g.line, g.fraction, g.told_at, g.checkpoint, g.saved_at
from json_array_elements_text(cast(:serials as json)) j (value)
  join tasks t on t.serial = j.value::bigint
  left join tasks p on p.serial = t.parent left join tasks d on d.serial = t.requeued_from
  left join park_schemas s on s.serial = t.serial and s.park = t.parks
  left join unique_keys u on u.serial = t.serial left join task_keys k on k.serial = t.serial
  left join missing_inputs m on m.serial = t.serial left join progress g on g.serial = t.serial;

-- name: exported_links
-- row: ExportedLink
-- The dependencies and inherited children of the given tasks (a JSON array of serials), plus their children
-- and successors outside the given queues (a JSON array of numbers).
select n.serial, n.role, n.other, n.task_id, n.queue, n.created_at from (
  select d.dependent as serial, d.is_child as role, o.serial as other, o.task_id, o.queue, o.created_at
  from json_array_elements_text(cast(:serials as json)) j (value)
    join task_deps d on d.dependent = j.value::bigint join tasks o on o.serial = d.dependency
  union all
  select o.parent, 2, o.serial, o.task_id, o.queue, o.created_at
  from json_array_elements_text(cast(:serials as json)) j (value)
    join tasks o on o.parent = j.value::bigint
  union all
  select o.requeued_from, 2, o.serial, o.task_id, o.queue, o.created_at
  from json_array_elements_text(cast(:serials as json)) j (value)
    join tasks o on o.requeued_from = j.value::bigint
) n where n.role < 2 or n.queue not in (select json_array_elements_text(cast(:queues as json))::bigint) order by n.serial, n.other;

-- name: exported_edits
-- row: ExportedEdit
-- The edits of the given tasks (a JSON array of serials), in order.
select e.serial, e.change_id, e.key_id, e.edited_at, e.queue, e.priority, e.not_before, e.cancel_at, e.sha256, e.brief,
  e.title, e.attempts
from json_array_elements_text(cast(:serials as json)) j (value)
  join task_edits e on e.serial = j.value::bigint order by e.serial, e.edit;

-- name: exported_leaf_keys
-- row: LeafKey
-- The hashed idempotency keys of the given receipts (a JSON array of leaves).
select k.leaf, k.key from json_array_elements_text(cast(:leaves as json)) j (value) join removed_keys k on k.leaf = j.value::bigint;

-- name: exported_tombstones
-- row: ExportedTombstone
-- The tombstones of the given tasks (a JSON array of ids).
select r.key as task_id, r.value, r.created_at
from json_array_elements_text(cast(:task_ids as json)) j (value)
  join records r on r.store = :tombstones and r.key = j.value;

-- name: exported_costs
-- row: CostRow
-- The costs of removed tasks in a range of days, for the given queues (a JSON array of numbers).
select day, queue, worker, model, jobs, unpriced, cost_usd, labels
from (select day, queue, worker, model, jobs, unpriced, cost_usd, '' as labels from removed_costs
  union all select day, queue, worker, model, jobs, unpriced, cost_usd, labels from removed_label_costs) c
where day >= :first and day <= :last and queue in (select json_array_elements_text(cast(:queues as json))::bigint)
order by day, queue, worker, model, labels;

-- name: exported_pauses
-- row: ExportedPause
-- The active timed pauses of the given queues (a JSON array of numbers).
select queue, kind, resource, paused_until, reason from limit_states
where queue in (select json_array_elements_text(cast(:queues as json))::bigint) and paused_until > :now
order by queue, resource, kind;

-- name: stored_parts_named
-- row: StoredPart
-- The results, questions, notes and jobs with the given keys or ids (four JSON arrays).
select 'result' as type, r.idempotency_key as name, t.task_id, r.sha256 as detail
from json_array_elements_text(cast(:results as json)) j (value)
  join results r on r.idempotency_key = j.value join tasks t on t.serial = r.serial
union all
select 'question', q.question_id, t.task_id, cast(coalesce(q.answered_at, 0) as text)
from json_array_elements_text(cast(:questions as json)) j (value)
  join questions q on q.question_id = j.value join tasks t on t.serial = q.serial
union all
select 'note', n.note_id, t.task_id, '0'
from json_array_elements_text(cast(:notes as json)) j (value)
  join notes n on n.note_id = j.value left join tasks t on t.serial = n.serial
union all
select 'job', m.job_id, t.task_id, cast(m.updated_at as text)
from json_array_elements_text(cast(:jobs as json)) j (value)
  join jobs m on m.job_id = j.value join tasks t on t.serial = m.serial;

-- name: stored_parts_of
-- row: StoredPart
-- The inputs (by park), edits (by change), questions (by key) and results (by token) of the given tasks
-- (a JSON array of ids).
select 'input' as type, cast(i.park as text) as name, t.task_id, '' as detail
from json_array_elements_text(cast(:task_ids as json)) j (value)
  join tasks t on t.task_id = j.value join task_inputs i on i.serial = t.serial
union all
select 'edit', e.change_id, t.task_id, ''
from json_array_elements_text(cast(:task_ids as json)) j (value)
  join tasks t on t.task_id = j.value join task_edits e on e.serial = t.serial
union all
select 'wait_key', q.wait_key, t.task_id, q.question_id
from json_array_elements_text(cast(:task_ids as json)) j (value)
  join tasks t on t.task_id = j.value
  join questions q on q.serial = t.serial and q.wait_key is not null
union all
select 'token', cast(r.fencing_token as text), t.task_id, r.sha256
from json_array_elements_text(cast(:task_ids as json)) j (value)
  join tasks t on t.task_id = j.value join results r on r.serial = t.serial;

-- name: stored_versions
-- row: StoredVersion
-- The given record versions (a JSON array of [store, key, version]).
select r.store, r.key, r.version, r.created_at, octet_length(r.value) as size
from json_array_elements(cast(:versions as json)) j (value)
  join records r
  on r.store = j.value ->> 0 and r.key = j.value ->> 1 and r.version = cast(j.value ->> 2 as bigint);

-- name: stored_schedules
-- row: ScheduleRow
-- The given schedules (a JSON array of names).
select s.* from json_array_elements_text(cast(:names as json)) j (value) join schedules s on s.name = j.value;

-- name: deferred_links
-- row: PendingLink
-- A page of the deferred links of tasks in the given queues (a JSON array of numbers).
select i.serial, t.task_id, i.other_id, i.other_created_at, i.is_child, i.is_counted
from import_links i join tasks t on t.serial = i.serial
where t.queue in (select json_array_elements_text(cast(:queues as json))::bigint) order by i.serial, i.other_id limit :limit;

-- name: waiting_for_nothing
-- row: TaskRow
-- Tasks in the given queues (a JSON array of numbers) that are waiting although no child or dependency is
-- pending.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from json_array_elements_text(cast(:queues as json)) j (value)
  join lanes l on l.queue = j.value::bigint join tasks t on t.lane = l.lane and t.state = 2
  left join leases h on h.serial = t.serial
where (t.wait_reason = 0 and t.pending_children = 0) or (t.wait_reason = 1 and t.pending_deps = 0)
order by t.serial limit :limit;

-- name: import_result
-- Insert a result with its receipt. Its number comes from the same sequence as those of submitted results.
insert into results (idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at, state)
values (:idempotency_key, (select serial from tasks where task_id = :task_id), :fencing_token, :worker, :ok, :output,
        :error, :sha256, :submitted_at, :state);

-- name: stored_items
-- row: StoredItem
-- A feed's last item, and the items with the given cursors (a JSON array).
select i.cursor, i.published_at, octet_length(i.payload) as size from feed_items i
where i.feed = :feed and i.cursor = any (array(
  select j.value::bigint from json_array_elements_text(cast(:cursors as json)) j (value)
  union all select max(n.cursor) from feed_items n where n.feed = :feed))
order by i.cursor;

-- name: exported_transcripts
-- row: ExportedTranscriptEntry
-- A page of the transcript entries of the given queues (a JSON array of numbers).
select x.serial, x.position, x.size, x.attempt, x.number, x.used, x.at, x.exit_code, x.kind, x.label, x.text, t.task_id
from transcripts x join tasks t on t.serial = x.serial
where (x.serial, x.position) > (:serial, :position)
  and t.queue in (select json_array_elements_text(cast(:queues as json))::bigint)
order by x.serial, x.position limit :limit;

-- name: stored_transcript_ends
-- row: StoredTranscriptEnd
-- The last transcript entry of each of the given tasks (a JSON array of ids).
select t.task_id, x.position, x.attempt
from json_array_elements_text(cast(:task_ids as json)) j (value) join tasks t on t.task_id = j.value
  join lateral (select position, attempt from transcripts where serial = t.serial order by position desc limit 1) x on true;

-- name: exported_steps
-- row: StepOfTask
-- A page of the steps of the given queues (a JSON array of numbers).
select s.number, s.attempt, s.is_inherited, s.recorded_at, s.key, s.name, s.kind, s.duration_seconds, s.model,
  s.input_tokens, s.output_tokens, s.cost_usd, s.sha256, s.error, convert_to(s.blobs, 'UTF8') as blobs,
  convert_to(s.detail, 'UTF8') as detail, convert_to(s.output, 'UTF8') as output, s.serial, t.task_id
from steps s join tasks t on t.serial = s.serial
where (s.serial, s.number) >= (:serial, :number)
  and t.queue in (select json_array_elements_text(cast(:queues as json))::bigint)
order by s.serial, s.number limit :limit;

-- name: steps_to_check
-- row: StepOfTask
-- A page of steps, with their documents as bytes.
select s.number, s.attempt, s.is_inherited, s.recorded_at, s.key, s.name, s.kind, s.duration_seconds, s.model,
  s.input_tokens, s.output_tokens, s.cost_usd, s.sha256, s.error, convert_to(s.blobs, 'UTF8') as blobs,
  convert_to(s.detail, 'UTF8') as detail, convert_to(s.output, 'UTF8') as output, s.serial, t.task_id
from steps s join tasks t on t.serial = s.serial
where (s.serial, s.number) >= (:serial, :number) order by s.serial, s.number limit :limit;

-- name: stored_steps_keyed
-- row: StoredStep
-- The steps that the store has, among `keys`: a JSON array of [task id, key].
select t.task_id, s.key, s.sha256
from json_array_elements(cast(:keys as json)) j (value) join tasks t on t.task_id = (j.value ->> 0) collate "C"
  join lateral (select key, sha256 from steps where serial = t.serial and key = (j.value ->> 1) collate "C" limit 1) s on true;

-- name: exported_members
-- row: ExportedMember
-- A page of the grouped children of the tasks in the given queues (a JSON array of numbers).
select w.serial, t.task_id, coalesce(m.origin, 0) as origin, m.name, o.task_id as original_id, c.task_id as child_id
from task_waits w join lateral (select * from tasks where serial = w.serial offset 0) t on true
  left join group_members m on m.serial = w.serial and m.origin > case when w.serial = :serial then cast(:origin as bigint) else 0 end
  left join tasks o on o.serial = m.origin left join tasks c on c.serial = m.child
where w.serial >= :serial and (w.serial > :serial or m.origin is not null)
  and t.queue in (select json_array_elements_text(cast(:queues as json))::bigint)
order by w.serial, m.origin limit :limit;

-- name: import_members
-- Put a task's children in groups, unless they are in one. `rows` is a JSON array of [group, original id, current id].
insert into group_members (serial, origin, name, child)
select t.serial, o.serial, j.value ->> 0, c.serial
from json_array_elements(cast(:rows as json)) j (value)
  join tasks t on t.task_id = :task_id join tasks o on o.task_id = j.value ->> 1
  join tasks c on c.task_id = j.value ->> 2 where true
on conflict (serial, origin) do nothing;

-- name: exported_messages
-- row: ExportedMessage
-- A page of the messages of the tasks in the given queues (a JSON array of numbers).
select m.number, m.mailbox, m.sent_at, m.value, m.is_received, m.serial, t.task_id, m.key
from task_messages m join lateral (select task_id, queue from tasks where serial = m.serial offset 0) t on true
where (m.serial, m.number) > (:serial, :number) and t.queue in (select json_array_elements_text(cast(:queues as json))::bigint)
order by m.serial, m.number limit :limit;

-- name: exported_budgets
-- row: ExportedBudget
-- A page of the tasks with a budget in the given queues (a JSON array of numbers).
select b.*, t.serial, t.task_id, 1 as number
from tasks t join lateral (select * from budgets where budget = t.budget offset 0) b on true
where (t.serial, 1) > (:serial, :number::bigint) and t.serial >= :serial and t.budget is not null
  and t.queue in (select json_array_elements_text(cast(:queues as json))::bigint) and exists (select 1 from budgets)
order by t.serial limit :limit;

-- name: exported_step_inputs
-- row: ExportedStepInput
-- A page of the step inputs of the tasks in the given queues (a JSON array of numbers).
select s.serial, t.task_id, s.number, s.key, s.input
from steps s join lateral (select task_id, queue from tasks where serial = s.serial offset 0) t on true
where (s.serial, s.number) > (:serial, :number) and s.input is not null
  and t.queue in (select json_array_elements_text(cast(:queues as json))::bigint)
order by s.serial, s.number limit :limit;

-- name: import_task
-- Insert a task without its relatives. Its next fencing token exceeds that of every lease it had in either
-- store.
insert into tasks (task_id, queue, lane, state, priority, created_at, updated_at, due, not_before, fencing_token, attempts,
                   failures, parks, depth, wait_reason, park_reason, parked_by, last_error, cancel_reason, cancel_at, uses,
                   labels)
values (:task_id, :queue, :lane, :state, :priority, :created_at, :updated_at, :due, :not_before, :fencing_token, :attempts,
        :failures, :parks, :depth, :wait_reason, :park_reason, :parked_by, :last_error, :cancel_reason, :cancel_at, :uses,
        :labels);
