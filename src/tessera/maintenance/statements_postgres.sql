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

-- name: append_event_numbered
-- Append an event with an explicit sequence number, which must exceed all earlier ones, under the event log's
-- lock. Result numbers also continue from it.
with alone as materialized (select pg_advisory_xact_lock(1413829459, 2))
insert into events (seq, at, type, data)
select setval(pg_get_serial_sequence('results', 'result'), cast(:seq as bigint)), cast(:at as bigint),
  cast(:type as smallint), :data
from alone;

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
from nouns n where not exists (select 1 from nouns_words w where w.noun = n.noun)
union all
select 'search entry ' || e.entry, 'is missing from the full-text index'
from search_entries e where not exists (select 1 from search_words w where w.entry = e.entry);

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

-- name: uses_wrong
-- row: ProblemRow
-- Resources whose stored lease counts (shared, exclusive, on a nested resource) differ from the actual
-- counts.
select 'resource ' || resource as thing,
  'has stored lease counts ' || kept || ' (shared, exclusive, nested), but the actual counts are ' || counted as says
from (
  select s.resource, s.leased || ', ' || s.alone || ', ' || s.inside as kept,
    coalesce(u.leased, 0) || ', ' || case when {is_recipient(s.resource)} then s.alone else coalesce(u.alone, 0) end
      || ', ' || coalesce(u.inside, 0) as counted
  from limit_states s left join (
    select t.queue, substr(j.value, 2) as resource, count(*) filter (where substr(j.value, 1, 1) = '+') as leased,
      count(*) filter (where substr(j.value, 1, 1) = '!') as alone,
      count(*) filter (where substr(j.value, 1, 1) in ('/', '~')) as inside
    from (select queue, uses from tasks where state = 1 and uses is not null union all select queue, uses from held_locks) t
      join lateral json_array_elements_text(cast(t.uses as json)) j (value) on true
    group by t.queue, substr(j.value, 2)) u on u.queue = s.queue and u.resource = s.resource
  where s.resource <> ''
) r where kept <> counted;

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

-- name: stored_transcript_ends
-- row: StoredTranscriptEnd
-- The last transcript entry of each of the given tasks (a JSON array of ids).
select t.task_id, x.position, x.attempt
from json_array_elements_text(cast(:task_ids as json)) j (value) join tasks t on t.task_id = j.value
  join lateral (select position, attempt from transcripts where serial = t.serial order by position desc limit 1) x on true;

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
insert into tasks ({PortableColumns}) values ({:PortableColumns});
