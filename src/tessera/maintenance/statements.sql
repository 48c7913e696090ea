-- name: schema_of_store
-- row: Scalar
-- The store's schema version.
select max(version) as value from migrations;

-- name: late
-- row: Late
-- Expired leases and due tasks (delayed or parked) per queue, with the oldest due time. Iterates over the
-- queues because both indexes start with the queue.
select q.name as queue, sum(o.lease) as expired_leases, sum(1 - o.lease) as overdue_tasks, min(o.since) as since
from (
  select a.queue, 1 as lease, l.expires_at as since
  from queues a cross join leases l on l.queue = a.queue and l.expires_at <= :now
  union all
  select a.queue, 0, t.due
  from queues a cross join tasks t on t.queue = a.queue and t.due is not null and t.due <= :now
) o join queues q on q.queue = o.queue group by q.name order by q.name;

-- name: numbers
-- row: Numbers
-- The highest event, token, result, feed cursor or epoch number issued, the latest timestamp, and the last
-- event.
select max(coalesce((select max(seq) from events), 0), coalesce((select max(fencing_token) from tasks), 0),
    coalesce((select max(result) from results), 0), coalesce((select max(head) from feeds), 0),
    coalesce((select value from meta where name = 'epoch'), 0)) as highest,
  coalesce((select max(value) from (select value from meta where name = 'last_instant'
    union all select at from (select at from events order by seq desc limit 1))), 0) as last_instant,
  coalesce((select max(seq) from events), 0) as last_seq,
  (select at from events order by seq desc limit 1) as last_event_at;

-- name: revoked_keys
-- row: Text
-- The ids of revoked API keys, as a JSON array.
select json_group_array(key_id) as value from keys where revoked_at is not null;

-- name: leased_tasks
-- row: TaskRow
-- All leased tasks.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from leases h cross join tasks t on t.serial = h.serial cross join lanes l on l.lane = t.lane order by h.serial;

-- name: restore_sizes
-- row: RestoreSizes
-- Counts of what a restore will change: unfinished tasks, keys in :revoked, unused approvals and feeds.
select (select count(*) from tasks where state < 3) as unfinished,
  (select count(*) from keys where revoked_at is null and key_id in (select value from json_each(:revoked))) as keys,
  (select count(*) from approvals where key_id is null and expires_at > :now) as approvals,
  (select count(*) from feeds) as feeds;

-- name: append_event_numbered
-- Append an event with an explicit sequence number, which must exceed all earlier ones.
insert into events (seq, at, type, data) values (:seq, :at, :type, :data);

-- name: raise_tokens
-- Raise the fencing tokens of unfinished tasks to the epoch, so that older tokens are rejected and never
-- reissued.
update tasks set fencing_token = :epoch, revision = revision + 1 where state < 3 and fencing_token < :epoch;

-- name: raise_feeds
-- Raise feed heads to the epoch, so that older cursors are never reissued.
update feeds set head = :epoch where head < :epoch;

-- name: revoke_keys
-- Revoke the API keys that the replaced store had revoked (a JSON array of ids).
update keys set revoked_at = :now
where revoked_at is null and key_id in (select value from json_each(:revoked));

-- name: end_approvals
-- Expire unused approvals, because they may have been used after the backup.
update approvals set expires_at = :now where key_id is null and expires_at > :now;

-- name: pages_wrong
-- row: Text
-- SQLite's integrity check. Returns the single row `ok` if there are no problems. FTS5 checks the
-- connection's cached view of an index, which may be stale, so each index is queried first to refresh it.
with looked (found) as (
  select (select count(*) from nouns_words where rowid = 0) + (select count(*) from reflexes_words where rowid = 0)
    + (select count(*) from reflexes_parts where rowid = 0) + (select count(*) from search_words where rowid = 0)
)
select integrity_check as value from looked cross join pragma_integrity_check where found = 0;

-- name: references_wrong
-- row: ProblemRow
-- Rows with a dangling foreign key.
select "table" || ' row ' || coalesce(rowid, '?') as thing, 'refers to a missing row in ' || parent as says
from pragma_foreign_key_check;

-- name: briefs_page
-- row: BriefToCheck
-- A page of tasks with their briefs, as bytes.
select t.serial, t.task_id, b.sha256, cast(b.brief as blob) as brief
from tasks t left join briefs b on b.serial = t.serial
where t.serial > :after order by t.serial limit :limit;

-- name: results_page
-- row: ResultToCheck
-- A page of results with their task ids. Text is returned as bytes, because damaged text may not decode.
select r.result, r.serial, t.task_id, r.fencing_token, r.ok, cast(r.output as blob) as output,
  cast(r.error as blob) as error, r.sha256
from results r left join tasks t on t.serial = r.serial
where r.result > :after order by r.result limit :limit;

-- name: labels_wrong
-- row: ProblemRow
-- Tasks that are not indexed once for each label, with their lane and state.
select 'task ' || t.task_id as thing, 'does not match the index of labels' as says from tasks t
where t.labels is not null and length(t.labels) - length(replace(t.labels, ',', '')) + 1
  <> (select count(*) from task_labels x where x.serial = t.serial and x.lane = t.lane and x.state = t.state);

-- name: results_twice
-- row: ProblemRow
-- Leases with more than one result.
select 'task ' || t.task_id as thing, 'has ' || r.results || ' results for fencing token ' || r.fencing_token as says
from (select serial, fencing_token, count(*) as results from results group by serial, fencing_token
      having count(*) > 1) r join tasks t on t.serial = r.serial;

-- name: leases_wrong
-- row: ProblemRow
-- Leased tasks without a matching lease, and leases of tasks that are not leased.
select 'task ' || t.task_id as thing, case when l.serial is null then 'is leased, but has no lease'
  when l.fencing_token <> t.fencing_token
  then 'has fencing token ' || t.fencing_token || ', but its lease has ' || l.fencing_token
  else 'is in a different queue from its lease' end as says
from tasks t left join leases l on l.serial = t.serial
where t.state = 1 and (l.serial is null or l.fencing_token <> t.fencing_token or l.queue <> t.queue)
union all
select 'lease of ' || coalesce('task ' || t.task_id, 'serial ' || l.serial),
  case when t.serial is null then 'belongs to no task' else 'belongs to a task that is not leased' end
from leases l left join tasks t on t.serial = l.serial where t.serial is null or t.state <> 1;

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
      cross join json_each(t.uses) j
    group by t.queue, substr(j.value, 2)) u on u.queue = s.queue and u.resource = s.resource
  where s.resource <> ''
) r where kept <> counted;

-- name: groups_wrong
-- row: ProblemRow
-- Ready tasks that no claim would find, because their group is missing or marked as empty.
select 'task ' || t.task_id as thing, 'is ready, but cannot be claimed because its task group is missing or marked empty' as says
from tasks t
where t.state = 0 and t.due is null and t.uses is not null and {has_no_recipient(t.uses)} and not exists (
  select 1 from task_groups g
  where g.lane = t.lane and g.priority = t.priority and g.uses = t.uses and (g.held is null or g.held <> ''));

-- name: waits_wrong
-- row: ProblemRow
-- Unfinished tasks whose stored counts of pending children and dependencies are wrong.
select 'task ' || task_id as thing,
  'has stored counts of ' || kept || ' pending children and dependencies, but the actual counts are ' || counted as says
from (
  select t.task_id, t.pending_children || ' and ' || t.pending_deps as kept,
    ((select count(*) from tasks c where c.parent = t.serial and c.state < 3) +
     (select count(*) from task_deps d cross join tasks o on o.serial = d.dependency
      where d.dependent = t.serial and d.is_child = 1 and o.state < 3)) || ' and ' ||
    (select count(*) from task_deps d cross join tasks o on o.serial = d.dependency
     where d.dependent = t.serial and d.is_child = 0 and o.state < 3) as counted
  from tasks t where t.state < 3
) w where kept <> counted;

-- name: relatives_wrong
-- row: ProblemRow
-- Tasks whose stored counts of relatives or whose depth is wrong. The count of dependents matters because
-- they are only looked up if it is not zero.
select 'task ' || task_id as thing,
  'has stored counts ' || kept || ' (children, dependencies, dependents, depth), but the actual counts are ' || counted as says
from (
  select t.task_id, t.children || ', ' || t.dependencies || ', ' || t.dependents || ', ' || t.depth as kept,
    ((select count(*) from tasks c where c.parent = t.serial) +
     (select count(*) from task_deps d where d.dependent = t.serial and d.is_child = 1)) || ', ' ||
    (select count(*) from task_deps d where d.dependent = t.serial and d.is_child = 0) || ', ' ||
    (select count(*) from task_deps d where d.dependency = t.serial) || ', ' ||
    coalesce((select p.depth + 1 from tasks p where p.serial = t.parent), 0) as counted
  from tasks t
) r where kept <> counted;

-- name: waiting_wrong
-- row: ProblemRow
-- Tasks whose state contradicts their wait reason or due time, or whose inputs do not match their parks.
select 'task ' || t.task_id as thing,
  case when (t.state = 2) <> (t.wait_reason is not null) then 'has a wait reason that does not match its state'
  when t.wait_reason = 0 and t.pending_children = 0 then 'is waiting for children, but none is pending'
  when t.wait_reason = 1 and t.pending_deps = 0 then 'is waiting for dependencies, but none is pending'
  when t.due is not null and t.state <> 0 and coalesce(t.wait_reason, -1) <> 2 and s.serial is null
  then 'has a due time, but is neither delayed nor parked'
  else 'was parked ' || t.parks || ' times, which does not match its inputs' end as says
from tasks t left join task_waits w on w.serial = t.serial
  left join task_waits s on s.serial = t.serial and s.suspended_attempt = t.attempts and t.state = 2
where (t.state = 2) <> (t.wait_reason is not null)
   or (t.wait_reason = 0 and t.pending_children = 0)
   or (t.wait_reason = 1 and t.pending_deps = 0)
   or (t.due is not null and t.state <> 0 and coalesce(t.wait_reason, -1) <> 2 and s.serial is null)
   or (t.state < 3 and w.serial is null and (select count(*) from task_inputs i where i.serial = t.serial)
       <> t.parks - (case when t.state = 2 and t.wait_reason = 2 then 1 else 0 end))
   or (t.parks > 0 and exists (select 1 from task_inputs i where i.serial = t.serial and i.park > t.parks));

-- name: events_to_check
-- row: EventToCheck
-- A page of events with the serials of their tasks.
select e.seq, e.at, e.type, e.task_id, t.serial, e.fencing_token
from events e left join tasks t on t.task_id = e.task_id
where e.seq > :after order by e.seq limit :limit;

-- name: tasks_to_check
-- row: TaskToCheck
-- A page of tasks, with the fields that can be checked against the event log.
select serial, task_id, state, attempts, failures, parks, fencing_token,
  (select count(*) from task_waits w where w.serial = tasks.serial) as has_waits
from tasks where serial > :after order by serial limit :limit;

-- name: record_chains_wrong
-- row: ProblemRow
-- Records with missing versions, or whose head is not the latest version.
select 'record ' || v.store || '/' || v.key as thing,
  case when v.first <> 1 or v.last - v.first + 1 <> v.versions
  then 'has ' || v.versions || ' versions from ' || v.first || ' to ' || v.last
  when h.version is null then 'has no head'
  else 'has its head at version ' || h.version || ', but the latest is ' || v.last end as says
from (select store, key, count(*) as versions, min(version) as first, max(version) as last
      from records group by store, key) v
  left join record_heads h on h.store = v.store and h.key = v.key
where (v.first <> 1 and v.first - 1 not in (select version from erased_versions)
    and not exists (select 1 from retention_progress p where p.what = 'records' and p.removed > 0))
   or v.last - v.first + 1 <> v.versions or h.version is null or h.version <> v.last
union all
select 'record ' || h.store || '/' || h.key, 'has a head but no versions' from record_heads h
where not exists (select 1 from records r where r.store = h.store and r.key = h.key);

-- name: tombstones_wrong
-- row: ProblemRow
-- Dead tasks without a tombstone, and tombstones of tasks that are not dead.
select 'task ' || t.task_id as thing, 'is dead but has no tombstone' as says
from tasks t where t.state = 4 and not exists (
  select 1 from record_heads h where h.store = :tombstones and h.key = t.task_id)
union all
select 'tombstone ' || h.key, 'does not belong to a dead task' from record_heads h
where h.store = :tombstones and not exists (select 1 from tasks t where t.task_id = h.key and t.state = 4);

-- name: documents_wrong
-- row: ProblemRow
-- JSON columns that contain invalid JSON. The last union is nested because D1 allows only five terms.
select 'record ' || store || '/' || key || ' version ' || version as thing, 'is not valid JSON' as says
from records where not json_valid(value)
union all
select 'event ' || seq, 'has data that is not valid JSON' from events where data is not null and not json_valid(data)
union all
select 'input ' || i.park || ' of task ' || coalesce(t.task_id, cast(i.serial as text)), 'is not valid JSON'
from task_inputs i left join tasks t on t.serial = i.serial where not json_valid(i.input)
union all
select 'question ' || question_id, 'has an answer or a schema that is not valid JSON' from questions
where not json_valid(coalesce(answer, 'null')) or not json_valid(coalesce(answer_schema, 'null'))
union all
select thing, says from (
  select 'checkpoint of task ' || coalesce(t.task_id, cast(p.serial as text)) as thing, 'is not valid JSON' as says
  from progress p left join tasks t on t.serial = p.serial where not json_valid(coalesce(p.checkpoint, 'null'))
  union all
  select 'key ' || key_id, 'has a grant that is not valid JSON' from keys where not json_valid(grant_json)
  union all
  select 'job ' || job_id, 'has usage data that is not valid JSON' from jobs where not json_valid(usage)) o;

-- name: sizes_to_check
-- row: Sizes
-- Row counts, for progress reporting and the totals of each check.
select (select count(*) from tasks) as tasks, (select count(*) from results) as results,
  (select count(*) from leases) as leases, (select count(*) from record_heads) as records,
  (select count(*) from queues) as queues,
  (select count(*) from events) as events,
  coalesce((select sum(removed) from retention_progress where what = 'events'), 0)::bigint as events_removed,
  (select count(*) from removed_tasks) as removed, (select count(*) from budgets) as budgets;

-- name: moved_tasks
-- row: Scalar
-- The serials of the tasks that an edit has moved to another queue.
select distinct e.serial as value from task_edits e join tasks t on t.serial = e.serial where e.queue <> t.queue;

-- name: restores
-- row: RestoredAt
-- The sequence number of each restore event and of the event before it.
select seq, data ->> 'last_seq' as last_seq from events where type = :restored order by seq;

-- name: removed_keys_wrong
-- row: ProblemRow
-- Idempotency keys of removed tasks that have no result, and results whose key is missing.
select 'key ' || lower(hex(k.key)) as thing, 'refers to a result that does not exist' as says
from removed_keys k left join removed_tasks r on r.leaf = k.leaf where coalesce(r.has_own_key, 0) = 0
union all
select 'leaf ' || r.leaf, 'is missing its idempotency key' from removed_tasks r
where r.has_own_key = 1 and r.leaf not in (select leaf from removed_keys);

-- name: blobs_to_check
-- row: BlobRow
-- A page of blobs, by hash.
select sha256, size, created_at, upload, stands_alone from blobs where sha256 > :after order by sha256 limit :limit;

-- name: chunks_wrong
-- row: ProblemRow
-- Chunks that belong to no blob or upload, and blobs whose chunks could be deleted as an abandoned upload.
select 'upload ' || c.upload as thing, 'has chunks that belong to no blob or active upload' as says
from (select distinct upload from chunks) c
where not exists (select 1 from uploads u where u.upload = c.upload)
  and not exists (select 1 from blobs b where b.upload = c.upload)
  and not exists (select 1 from step_blobs b where b.upload = c.upload and b.is_used = 1)
union all
select 'blob ' || b.sha256, 'is used by a step, but its upload ' || b.upload || ' is still marked for cleanup'
from uploads u join step_blobs b on b.upload = u.upload and b.is_used = 1
union all
select 'blob ' || b.sha256, 'is published, but its upload ' || b.upload || ' is still marked for cleanup'
from blobs b join uploads u on u.upload = b.upload;

-- name: object_chains_wrong
-- row: ProblemRow
-- Objects with missing versions, a head that is not the latest version, or a missing or mismatched blob.
select 'object ' || q.name || '/' || v.key as thing,
  case when v.first <> 1 or v.last - v.first + 1 <> v.versions
  then 'has ' || v.versions || ' versions from ' || v.first || ' to ' || v.last
  when h.version is null then 'has no head'
  else 'has its head at version ' || h.version || ', but the latest is ' || v.last end as says
from (select bucket, key, count(*) as versions, min(version) as first, max(version) as last
      from objects group by bucket, key) v
  join buckets q on q.bucket = v.bucket
  left join object_heads h on h.bucket = v.bucket and h.key = v.key
where (v.first <> 1 and v.first - 1 not in (select version from erased_versions)
    and not exists (select 1 from retention_progress p where p.what = 'objects' and p.removed > 0))
   or v.last - v.first + 1 <> v.versions or h.version is null or h.version <> v.last
union all
select 'object ' || q.name || '/' || h.key, 'has a head but no versions'
from object_heads h join buckets q on q.bucket = h.bucket
where not exists (select 1 from objects o where o.bucket = h.bucket and o.key = h.key)
union all
select 'object ' || q.name || '/' || o.key || ' version ' || o.version,
  case when b.sha256 is null then 'refers to a blob that does not exist'
  else 'has ' || o.size || ' bytes, but its blob has ' || b.size end
from objects o join buckets q on q.bucket = o.bucket left join blobs b on b.sha256 = o.sha256
where b.sha256 is null or b.size <> o.size;

-- name: buckets_wrong
-- row: ProblemRow
-- Buckets whose stored totals differ from the sum of their latest object versions.
select 'bucket ' || name as thing, 'has stored totals of ' || kept || ', but contains ' || counted as says
from (
  select q.name, q.objects || ' objects of ' || q.bytes || ' bytes' as kept,
    count(h.key) || ' objects of ' || coalesce(sum(o.size), 0) || ' bytes' as counted
  from buckets q
    left join object_heads h on h.bucket = q.bucket
    left join objects o on o.bucket = h.bucket and o.key = h.key and o.version = h.version
  group by q.bucket
) b where kept <> counted;

-- name: blob_sizes_to_check
-- row: BlobSizes
-- Row counts, for progress reporting and the totals of each check.
select (select count(*) from blobs) as blobs, (select count(*) from object_heads) as objects,
  (select count(*) from buckets) as buckets, (select count(*) from feeds) as feeds,
  (select count(*) from topics) as topics, (select count(*) from steps) as steps;

-- name: topics_wrong
-- row: ProblemRow
-- Topics of the built-in log whose last message differs from their stored head. `lite verify` checks the hash
-- chain itself.
select 'topic ' || t.topic_id as thing,
  'does not end with row ' || t.sequence_number || ' and the hash stored for it' as says
from topics t left join topic_messages m on m.topic = t.topic and m.sequence_number = t.sequence_number
where m.running_hash is null or m.running_hash <> t.running_hash
  or exists (select 1 from topic_messages o where o.topic = t.topic and o.sequence_number > t.sequence_number);

-- name: feeds_wrong
-- row: ProblemRow
-- Feeds with a cursor gap that no restore or import explains, or whose head is not the last item. Also items
-- with invalid JSON or without a feed.
with item (feed, cursor, before, payload) as (
  select feed, cursor, coalesce(lag(cursor) over (partition by feed order by cursor), case when exists (
    select 1 from retention_progress where what = 'items' and removed > 0) then cursor - 1 else 0 end), payload
  from feed_items
), jump (epoch) as (select seq from events where type = :restored)
select 'feed ' || coalesce(f.name, cast(i.feed as text)) || ' item ' || i.cursor as thing,
  case when f.name is null then 'belongs to no feed'
  when not json_valid(i.payload) then 'is not valid JSON'
  else 'follows item ' || i.before || ': the items in between are missing' end as says
from item i left join feeds f on f.feed = i.feed
where f.name is null or not json_valid(i.payload)
   or (i.cursor <> i.before + 1 and i.cursor - 1 not in (select epoch from jump)
       and not exists (select 1 from meta m where m.name = 'feed_gap ' || f.name || '/' || (i.cursor - 1)))
union all
select 'feed ' || name, 'has its head at ' || head || ', but its last item is ' || last
from (select f.name, f.head, coalesce((select max(cursor) from feed_items i where i.feed = f.feed), 0) as last
      from feeds f) h
where head <> last and not (head > last and (head in (select epoch from jump)
  or exists (select 1 from meta m where m.name = 'feed_gap ' || h.name || '/' || h.head)));

-- name: nouns_wrong
-- row: ProblemRow
-- Records and objects that are missing or outdated in the search index, and index entries without a source.
select 'record ' || h.store || '/' || h.key as thing, 'is missing or outdated in the search index' as says
from record_heads h left join nouns n on n.in_bucket = 0 and n.place = h.store and n.key = h.key
where n.version is distinct from h.version and (n.noun is not null or :all_indexed = 1)
union all
select 'object ' || b.name || '/' || h.key, 'is missing or outdated in the search index'
from object_heads h join buckets b on b.bucket = h.bucket
  left join nouns n on n.in_bucket = 1 and n.place = b.name and n.key = h.key
where n.version is distinct from h.version and (n.noun is not null or :all_indexed = 1)
union all
select 'noun ' || n.place || '/' || n.key, 'is in the search index, but has no record or object' from nouns n
where case n.in_bucket
  when 0 then not exists (select 1 from record_heads h where h.store = n.place and h.key = n.key)
  else not exists (select 1 from object_heads h join buckets b on b.bucket = h.bucket
                   where b.name = n.place and h.key = n.key) end;

-- name: nouns_unindexed
-- row: ProblemRow
-- Search entries that are missing from the full-text index.
select 'noun ' || n.place || '/' || n.key as thing, 'is missing from the full-text index' as says
from nouns n where n.noun not in (select rowid from nouns_words)
union all
select 'search entry ' || e.entry, 'is missing from the full-text index'
from search_entries e where e.entry not in (select rowid from search_words);

-- name: search_entries_wrong
-- row: ProblemRow
-- Results, notes and feed items whose search entries are missing, and entries without such an indexed row.
select case kind when 0 then 'the result of task number ' when 1 then 'note number ' else 'feed item ' end || position as thing,
  case sum(side) when 1 then 'is missing from the search index' else 'is in the search index by mistake' end as says
from (
  select 0 as kind, r.serial as position, t.queue as owner, 1 as side
  from results r cross join tasks t on t.serial = r.serial where r.is_indexed = 1
  union all
  select 1, note, queue, 1 from notes where is_indexed = 1
  union all
  select 2, cursor, feed, 1 from feed_items where is_indexed = 1
  union all
  select kind, position, owner, -1 from search_entries where part = 0
) s group by kind, position, owner having sum(side) <> 0;

-- name: exported_results
-- row: ExportedResult
-- The results of the given tasks (a JSON array of serials), in order. Text is returned as bytes, because it
-- may be damaged.
select r.result, r.idempotency_key, r.fencing_token, r.worker, r.ok, cast(r.output as blob) as output,
  cast(r.error as blob) as error, r.sha256, r.submitted_at, r.serial, r.state
from json_each(:serials) j cross join results r on r.serial = j.value order by r.serial, r.result;

-- name: exported_inputs
-- row: ExportedInput
-- The inputs that resumed the given tasks (a JSON array of serials).
select i.park, i.input, i.resumed_at, i.serial, i.key_id
from json_each(:serials) j cross join task_inputs i on i.serial = j.value::bigint order by i.serial, i.park;

-- name: exported_questions
-- row: ExportedQuestion
-- The questions and answers of the given tasks (a JSON array of serials).
select q.*, q.answered_by, q.answer_key
from json_each(:serials) j cross join questions q on q.serial = j.value::bigint order by q.serial, q.question;

-- name: exported_notes
-- row: ExportedNote
-- The notes on the given tasks (a JSON array of serials).
select n.*, n.serial, n.queue
from json_each(:serials) j cross join notes n on n.serial = j.value::bigint order by n.serial, n.note;

-- name: exported_jobs
-- row: JobRow
-- The model jobs of the given tasks (a JSON array of serials).
select m.job, m.job_id, m.serial, m.fencing_token, m.key_id, m.model, m.status, m.usage, m.cost_usd, m.created_at,
  m.updated_at, m.worker, t.task_id, t.queue
from json_each(:serials) j cross join jobs m on m.serial = j.value::bigint
  cross join tasks t on t.serial = m.serial order by m.serial, m.job;

-- name: exported_queue_notes
-- row: ExportedNote
-- A page of the queue-level notes of the given queues (a JSON array of numbers).
select n.*, n.serial, n.queue
from notes n where n.serial is null and n.note > :after and n.queue in (select value::bigint from json_each(:queues))
order by n.note limit :limit;

-- name: exported_records
-- row: ExportedRecord
-- A page of all record versions, excluding tombstones.
select r.store, r.key, r.version, r.value, r.created_at, case when exists (
  select 1 from records o where o.store = r.store and o.key = r.key and o.version = r.version - 1) then 0 else 1 end
  as is_oldest
from records r where (r.store, r.key, r.version) > (:store, :key, :version) and r.store <> :tombstones
order by r.store, r.key, r.version limit :limit;

-- name: hold_queue
-- Pause a queue during an import: `paused` becomes 2, or 3 if the queue was already paused.
update queues set paused = paused + 2 where queue = :queue and paused < 2;

-- name: open_held_queues
-- Restore the `paused` value that a queue had before the import.
update queues set paused = paused - 2 where queue = :queue and paused >= 2;

-- name: import_task
-- Insert a task without its relatives. Its next fencing token exceeds that of every lease it had in either
-- store.
-- The serial is automatic, unless the newest task was erased.
insert into tasks (serial, {PortableColumns})
values ((select value + 1 from meta where name = 'last_serial' and value >= coalesce((select max(serial) from tasks), 0)),
        {:PortableColumns});

-- name: import_park_schema
-- Insert the schema for a parked task's input.
insert into park_schemas (serial, park, input_schema)
values ((select serial from tasks where task_id = :task_id), :park, :input_schema);

-- name: import_result
-- Insert a result with its receipt.
insert into results (result, idempotency_key, serial, fencing_token, worker, ok, output, error, sha256, submitted_at,
                     state)
values (1 + max(coalesce((select max(result) from results), 0),
                coalesce((select value from meta where name = 'epoch'), 0),
                coalesce((select value from meta where name = 'last_result'), 0)),
        :idempotency_key, (select serial from tasks where task_id = :task_id), :fencing_token, :worker, :ok, :output,
        :error, :sha256, :submitted_at, :state);

-- name: import_input
-- Insert the input that resumed a parked task.
insert into task_inputs (serial, park, input, key_id, resumed_at)
values ((select serial from tasks where task_id = :task_id), :park, :input, :key_id, :resumed_at);

-- name: import_question
-- Insert a question with its answer.
insert into questions (question_id, serial, queue, park, fencing_token, worker, key_id, text, answer_schema, asked_at,
                       answer, answered_by, answer_key, answered_at, wait_key, expires_at, is_withdrawn,
                       purpose, subject, closed_as)
values (:question_id, (select serial from tasks where task_id = :task_id), :queue, :park, :fencing_token, :worker,
        :key_id, :text, :answer_schema, :asked_at, :answer, :answered_by, :answer_key, :answered_at, :wait_key,
        :expires_at, :is_withdrawn, :purpose, :subject, :closed_as);

-- name: import_note
-- Insert a note on a task, or on a queue if `task_id` is null.
insert into notes (note_id, queue, serial, worker, key_id, text, created_at, kind, subject)
values (:note_id, :queue, (select serial from tasks where task_id = :task_id), :worker, :key_id, :text, :created_at,
        :kind, :subject);

-- name: import_job
-- Insert a model job.
insert into jobs (job_id, serial, fencing_token, key_id, model, status, usage, cost_usd, created_at, updated_at, worker)
values (:job_id, (select serial from tasks where task_id = :task_id), :fencing_token, :key_id, :model, :status, :usage,
        :cost_usd, :created_at, :updated_at, :worker);

-- name: exported_details
-- row: TaskDetails
-- The relatives, park schema and unique key of the given tasks (a JSON array of serials).
select t.serial, p.task_id as parent_id, d.task_id as requeued_from, s.input_schema,
  coalesce(u.unique_key, k.unique_key) as unique_key, coalesce(u.after_end, k.after_end) as after_end,
  case when u.queue = t.queue then 1 else 0 end as holds_key,
  case when m.serial is null then 0 else 1 end as missing_inputs
from json_each(:serials) j cross join tasks t on t.serial = j.value::bigint
  left join tasks p on p.serial = t.parent left join tasks d on d.serial = t.requeued_from
  left join park_schemas s on s.serial = t.serial and s.park = t.parks
  left join unique_keys u on u.serial = t.serial left join task_keys k on k.serial = t.serial
  left join missing_inputs m on m.serial = t.serial;

-- name: exported_links
-- row: ExportedLink
-- The dependencies and inherited children of the given tasks (a JSON array of serials), plus their children
-- and successors outside the given queues (a JSON array of numbers).
select n.serial, n.role, n.other, n.task_id, n.queue, n.created_at from (
  select d.dependent as serial, d.is_child as role, o.serial as other, o.task_id, o.queue, o.created_at
  from json_each(:serials) j cross join task_deps d on d.dependent = j.value::bigint cross join tasks o on o.serial = d.dependency
  union all
  select o.parent, 2, o.serial, o.task_id, o.queue, o.created_at
  from json_each(:serials) j cross join tasks o on o.parent = j.value::bigint
  union all
  select o.requeued_from, 2, o.serial, o.task_id, o.queue, o.created_at
  from json_each(:serials) j cross join tasks o on o.requeued_from = j.value::bigint
) n where n.role < 2 or n.queue not in (select value::bigint from json_each(:queues)) order by n.serial, n.other;

-- name: exported_edits
-- row: ExportedEdit
-- The edits of the given tasks (a JSON array of serials), in order.
select e.*, e.change_id, e.key_id, e.edited_at
from json_each(:serials) j cross join task_edits e on e.serial = j.value::bigint order by e.serial, e.edit;

-- name: exported_leaves
-- row: ExportedLeaf
-- A page of the receipts of removed tasks.
select r.leaf, r.task, l.queue, l.kind, l.effect,
  case when exists (select 1 from removed_tasks o where o.task = r.task and o.leaf > r.leaf) then 0 else 1 end as is_last
from removed_tasks r cross join lanes l on l.lane = r.lane where r.leaf >= :first order by r.leaf limit :limit;

-- name: exported_leaf_keys
-- row: LeafKey
-- The hashed idempotency keys of the given receipts (a JSON array of leaves).
select k.leaf, k.key from json_each(:leaves) j cross join removed_keys k on k.leaf = j.value::bigint;

-- name: exported_tombstones
-- row: ExportedTombstone
-- The tombstones of the given tasks (a JSON array of ids).
select r.key as task_id, r.value, r.created_at
from json_each(:task_ids) j cross join records r on r.store = :tombstones and r.key = j.value;

-- name: exported_costs
-- row: CostRow
-- The costs of removed tasks in a range of days, for the given queues (a JSON array of numbers).
select day, queue, worker, model, jobs, unpriced, cost_usd, labels
from (select day, queue, worker, model, jobs, unpriced, cost_usd, '' as labels from removed_costs
  union all select day, queue, worker, model, jobs, unpriced, cost_usd, labels from removed_label_costs) c
where day >= :first and day <= :last and queue in (select value::bigint from json_each(:queues))
order by day, queue, worker, model, labels;

-- name: next_cost_day
-- row: Scalar
-- The last day in the next page of costs of removed tasks.
select max(day) as value from (
  select day from removed_costs where day >= :first union all select day from removed_label_costs where day >= :first
  order by day limit :limit) c;

-- name: exported_pauses
-- row: LimitStateRow
-- The active timed pauses of the given queues (a JSON array of numbers).
select * from limit_states
where queue in (select value::bigint from json_each(:queues)) and paused_until > :now
order by queue, resource, kind;

-- name: stored_parts_named
-- row: StoredPart
-- The results, questions, notes and jobs with the given keys or ids (four JSON arrays).
select 'result' as type, r.idempotency_key as name, t.task_id, r.sha256 as detail
from json_each(:results) j cross join results r on r.idempotency_key = j.value cross join tasks t on t.serial = r.serial
union all
select 'question', q.question_id, t.task_id, cast(coalesce(q.answered_at, 0) as text)
from json_each(:questions) j cross join questions q on q.question_id = j.value cross join tasks t on t.serial = q.serial
union all
select 'note', n.note_id, t.task_id, '0'
from json_each(:notes) j cross join notes n on n.note_id = j.value left join tasks t on t.serial = n.serial
union all
select 'job', m.job_id, t.task_id, cast(m.updated_at as text)
from json_each(:jobs) j cross join jobs m on m.job_id = j.value cross join tasks t on t.serial = m.serial;

-- name: stored_parts_of
-- row: StoredPart
-- The inputs (by park), edits (by change), questions (by key) and results (by token) of the given tasks
-- (a JSON array of ids).
select 'input' as type, cast(i.park as text) as name, t.task_id, '' as detail
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value cross join task_inputs i on i.serial = t.serial
union all
select 'edit', e.change_id, t.task_id, ''
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value cross join task_edits e on e.serial = t.serial
union all
select 'wait_key', q.wait_key, t.task_id, q.question_id
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value
  cross join questions q on q.serial = t.serial and q.wait_key is not null
union all
select 'token', cast(r.fencing_token as text), t.task_id, r.sha256
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value cross join results r on r.serial = t.serial;

-- name: stored_versions
-- row: StoredVersion
-- The given record versions (a JSON array of [store, key, version]).
select r.store, r.key, r.version, r.created_at, octet_length(r.value) as size
from json_rows(:versions) j cross join records r
  on r.store = j.value ->> 0 and r.key = j.value ->> 1 and r.version = cast(j.value ->> 2 as bigint);

-- name: stored_schedules
-- row: ScheduleRow
-- The given schedules (a JSON array of names).
select s.* from json_each(:names) j cross join schedules s on s.name = j.value;

-- name: import_relatives
-- Set a task's parent and predecessor if they are given, and add to its counts of relatives.
update tasks set parent = coalesce((select p.serial from tasks p where p.task_id = :parent_id), parent),
  requeued_from = coalesce((select p.serial from tasks p where p.task_id = :predecessor_id), requeued_from),
  children = children + :children, pending_children = pending_children + :pending_children,
  dependencies = dependencies + :dependencies, pending_deps = pending_deps + :pending_deps,
  dependents = dependents + :dependents, revision = revision + 1
where task_id = :task_id;

-- name: import_link
-- Insert a dependency or an inherited child of a task.
insert into task_deps (dependency, dependent, is_child)
values ((select serial from tasks where task_id = :other_id), (select serial from tasks where task_id = :task_id),
        :is_child);

-- name: defer_link
-- Remember a link to a dependency or inherited child that has not been imported yet.
insert into import_links (serial, other_id, other_created_at, is_child, is_counted)
values ((select serial from tasks where task_id = :task_id), :other_id, :other_created_at, :is_child, :is_counted);

-- name: deferred_links
-- row: PendingLink
-- A page of the deferred links of tasks in the given queues (a JSON array of numbers).
select i.serial, t.task_id, i.other_id, i.other_created_at, i.is_child, i.is_counted
from import_links i cross join tasks t on t.serial = i.serial
where t.queue in (select value::bigint from json_each(:queues)) order by i.serial, i.other_id limit :limit;

-- name: drop_deferred_link
-- Delete a deferred link once it is resolved.
delete from import_links where serial = :serial and other_id = :other_id;

-- name: import_missing_inputs
-- Mark a task as missing a child or a dependency, so that it cannot be requeued.
insert into missing_inputs (serial) select serial from tasks where task_id = :task_id and queue = :queue
on conflict (serial) do nothing;

-- name: import_task_key
-- Insert the unique key that a task was enqueued with.
insert into task_keys (serial, unique_key, after_end)
values ((select serial from tasks where task_id = :task_id), :unique_key, :unique_after);

-- name: import_progress
-- Insert a task's progress and checkpoint.
insert into progress (serial, fencing_token, line, fraction, told_at, checkpoint, saved_at)
values ((select serial from tasks where task_id = :task_id), :fencing_token, :line, :fraction, :told_at, :checkpoint,
        :saved_at);

-- name: import_edit
-- Insert the values that a task had before an edit.
insert into task_edits (
  change_id, serial, key_id, edited_at, queue, priority, not_before, cancel_at, sha256, brief, title, attempts)
values (:change_id, (select serial from tasks where task_id = :task_id), :key_id, :edited_at, :queue, :priority,
        :not_before, :cancel_at, :sha256, :brief, :title, :attempts);

-- name: waiting_for_nothing
-- row: TaskRow
-- Tasks in the given queues (a JSON array of numbers) that are waiting although no child or dependency is
-- pending.
select t.*, l.kind, l.effect, h.worker, h.key_id, h.claim_key, h.claimed_at, h.expires_at, h.hard_expires_at
from json_each(:queues) j cross join lanes l on l.queue = j.value::bigint cross join tasks t on t.lane = l.lane and t.state = 2
  left join leases h on h.serial = t.serial
where (t.wait_reason = 0 and t.pending_children = 0) or (t.wait_reason = 1 and t.pending_deps = 0)
order by t.serial limit :limit;

-- name: exported_items
-- row: ExportedItem
-- A page of the items of all feeds. `payload` is null if it is larger than :bytes.
select i.feed, f.name, f.head, i.cursor, case when octet_length(i.payload) <= :bytes then i.payload end as payload,
  i.published_at,
  case when i.cursor = (select max(n.cursor) from feed_items n where n.feed = i.feed) then 1 else 0 end as is_last
from feed_items i cross join feeds f on f.feed = i.feed
where (i.feed, i.cursor) > (:feed, :cursor) order by i.feed, i.cursor limit :limit;

-- name: exported_objects
-- row: ExportedObject
-- A page of all versions of all objects.
select o.key, o.version, o.sha256, o.size, o.content_type, o.created_at, o.bucket, b.name
from objects o cross join buckets b on b.bucket = o.bucket
where (o.bucket, o.key, o.version) > (:bucket, :key, :version) order by o.bucket, o.key, o.version limit :limit;

-- name: stored_items
-- row: StoredItem
-- A feed's last item, and the items with the given cursors (a JSON array).
select i.cursor, i.published_at, octet_length(i.payload) as size from feed_items i
where i.feed = :feed and i.cursor in (
  select value from json_each(:cursors) union all select max(n.cursor) from feed_items n where n.feed = :feed)
order by i.cursor;

-- name: import_feed
-- Create a feed, or move its head unless that has changed since it was read.
insert into feeds (name, head, updated_at) values (:name, :head, :updated_at)
on conflict (name) do update set head = excluded.head, updated_at = excluded.updated_at where feeds.head = :read_head;

-- name: import_object
-- Insert an object version. The bucket is given by name, because it may be new in this transaction.
insert into objects (bucket, key, version, sha256, size, content_type, created_at)
values ((select b.bucket from buckets b where b.name = :bucket), :key, :version, :sha256, :size, :content_type,
        :created_at);

-- name: import_object_head
-- Create an object's head, or move it unless it has changed since it was read.
insert into object_heads (bucket, key, version)
values ((select b.bucket from buckets b where b.name = :bucket), :key, :version)
on conflict (bucket, key) do update set version = excluded.version where object_heads.version = :read_version;

-- name: import_bucket_totals
-- Add to the totals of a bucket that is given by name.
update buckets set objects = objects + :objects, bytes = bytes + :bytes where name = :bucket;

-- name: exported_transcripts
-- row: ExportedTranscriptEntry
-- A page of the transcript entries of the given queues (a JSON array of numbers).
select x.serial, x.position, x.size, x.attempt, x.number, x.used, x.at, x.exit_code, x.kind, x.label, x.text, t.task_id
from transcripts x cross join tasks t on t.serial = x.serial
where (x.serial, x.position) > (:serial, :position) and t.queue in (select value::bigint from json_each(:queues))
order by x.serial, x.position limit :limit;

-- name: stored_transcript_ends
-- row: StoredTranscriptEnd
-- The last transcript entry of each of the given tasks (a JSON array of ids).
select t.task_id, x.position, x.attempt
from json_each(:task_ids) j cross join tasks t on t.task_id = j.value cross join transcripts x on x.serial = t.serial
  and x.position = (select max(position) from transcripts where serial = t.serial);

-- name: import_transcript_entry
-- Insert an entry of a transcript.
insert into transcripts (serial, position, size, attempt, number, used, at, exit_code, kind, label, text)
values ((select serial from tasks where task_id = :task_id), :cursor, :size, :attempt, :number, :used, :at, :exit_code,
        :kind, :label, :text);

-- name: exported_steps
-- row: StepOfTask
-- A page of the steps of the given queues (a JSON array of numbers).
select s.number, s.attempt, s.is_inherited, s.recorded_at, s.key, s.name, s.kind, s.duration_seconds, s.model,
  s.input_tokens, s.output_tokens, s.cost_usd, s.sha256, s.error, cast(s.blobs as blob) as blobs,
  cast(s.detail as blob) as detail, cast(s.output as blob) as output, s.serial, t.task_id
from steps s cross join tasks t on t.serial = s.serial
where (s.serial, s.number) >= (:serial, :number) and t.queue in (select value::bigint from json_each(:queues))
order by s.serial, s.number limit :limit;

-- name: steps_to_check
-- row: StepOfTask
-- A page of steps, with their documents as bytes.
select s.number, s.attempt, s.is_inherited, s.recorded_at, s.key, s.name, s.kind, s.duration_seconds, s.model,
  s.input_tokens, s.output_tokens, s.cost_usd, s.sha256, s.error, cast(s.blobs as blob) as blobs,
  cast(s.detail as blob) as detail, cast(s.output as blob) as output, s.serial, t.task_id
from steps s cross join tasks t on t.serial = s.serial
where (s.serial, s.number) >= (:serial, :number) order by s.serial, s.number limit :limit;

-- name: stored_steps_keyed
-- row: StoredStep
-- The steps that the store has, among `keys`: a JSON array of [task id, key].
select t.task_id, s.key, s.sha256
from json_each(:keys) j cross join tasks t on t.task_id = j.value ->> 0
  cross join steps s on s.serial = t.serial and s.key = j.value ->> 1;

-- name: step_blobs_to_check
-- row: StepBlobOfTask
-- A page of the blobs that steps use.
select b.serial, b.sha256, b.size, b.upload, b.is_used, t.task_id
from step_blobs b cross join tasks t on t.serial = b.serial
where (b.serial, b.sha256) > (:serial, :sha256) and b.is_used = 1 order by b.serial, b.sha256 limit :limit;

-- name: steps_wrong
-- row: ProblemRow
-- Tasks whose steps are not numbered from 1 without a gap.
select 'task ' || t.task_id as thing, 'has lost ' || (s.last - s.steps) || ' of its steps' as says
from (select serial, max(number) as last, count(*) as steps from steps group by serial) s
  cross join tasks t on t.serial = s.serial
where s.last <> s.steps;

-- name: import_step
-- Insert a step after the task's last one.
insert into steps (serial, number, size, attempt, is_inherited, recorded_at, key, name, kind, duration_seconds, model,
                   input_tokens, output_tokens, cost_usd, sha256, error, blobs, detail, output)
values ((select serial from tasks where task_id = :task_id),
        1 + coalesce((select max(number) from steps where serial = (select serial from tasks where task_id = :task_id)), 0),
        :size, :attempt, :inherited, :recorded_at, :key, :name, :kind, :duration_seconds, :model, :input_tokens,
        :output_tokens, :cost_usd, :sha256, :error, :blobs, :detail, :output);

-- name: import_step_blob
-- Give a task a blob, or replace one that no step uses yet.
insert into step_blobs (serial, sha256, size, upload, is_used)
values ((select serial from tasks where task_id = :task_id), :sha256, :size, :upload, :is_used)
on conflict (serial, sha256) do update set size = excluded.size, upload = excluded.upload, is_used = excluded.is_used
where step_blobs.is_used = 0;

-- name: members_wrong
-- row: ProblemRow
-- Group members that do not exist, or whose end would not be counted correctly for a suspended parent.
select 'task ' || t.task_id as thing, 'has a wrong record of a child in its group ' || m.name as says
from group_members m cross join tasks t on t.serial = m.serial left join tasks c on c.serial = m.child
  left join task_waits w on w.serial = t.serial
where c.serial is null or w.serial is null or (t.state = 2 and w.suspended_attempt = t.attempts
  and m.wake_set is not null and (m.is_pending = 1) <> (c.state < 3));

-- name: exported_members
-- row: ExportedMember
-- A page of the grouped children of the tasks in the given queues (a JSON array of numbers).
select w.serial, t.task_id, coalesce(m.origin, 0) as origin, m.name, o.task_id as original_id, c.task_id as child_id
from task_waits w cross join tasks t on t.serial = w.serial
  left join group_members m on m.serial = w.serial and m.origin > case when w.serial = :serial then cast(:origin as bigint) else 0 end
  left join tasks o on o.serial = m.origin left join tasks c on c.serial = m.child
where w.serial >= :serial and (w.serial > :serial or m.origin is not null)
  and t.queue in (select value from json_each(:queues))
order by w.serial, m.origin limit :limit;

-- name: import_waits
-- Record that a task uses `update_waits`.
insert into task_waits (serial, suspended_attempt, needs_cleanup)
values ((select serial from tasks where task_id = :task_id), :attempt, :needs_cleanup);

-- name: import_members
-- Put a task's children in groups, unless they are in one. `rows` is a JSON array of [group, original id, current id].
insert into group_members (serial, origin, name, child)
select t.serial, o.serial, j.value ->> 0, c.serial
from json_rows(:rows) j cross join tasks t on t.task_id = :task_id cross join tasks o on o.task_id = j.value ->> 1
  cross join tasks c on c.task_id = j.value ->> 2 where true
on conflict (serial, origin) do nothing;

-- name: exported_messages
-- row: ExportedMessage
-- A page of the messages of the tasks in the given queues (a JSON array of numbers).
select m.number, m.mailbox, m.sent_at, m.value, m.is_received, m.serial, t.task_id, m.key
from task_messages m cross join tasks t on t.serial = m.serial
where (m.serial, m.number) > (:serial, :number) and t.queue in (select value from json_each(:queues))
order by m.serial, m.number limit :limit;

-- name: exported_budgets
-- row: ExportedBudget
-- A page of the tasks with a budget in the given queues (a JSON array of numbers).
select b.*, t.serial, t.task_id, 1 as number from tasks t cross join budgets b on b.budget = t.budget
where (t.serial, 1) > (:serial, :number) and t.serial >= :serial and t.queue in (select value from json_each(:queues))
  and exists (select 1 from budgets)
order by t.serial limit :limit;

-- name: exported_step_inputs
-- row: ExportedStepInput
-- A page of the step inputs of the tasks in the given queues (a JSON array of numbers).
select s.serial, t.task_id, s.number, s.key, s.input from steps s cross join tasks t on t.serial = s.serial
where (s.serial, s.number) > (:serial, :number) and s.input is not null and t.queue in (select value from json_each(:queues))
order by s.serial, s.number limit :limit;

-- name: stored_messages
-- row: Text
-- List the keys of a task's messages that have this number or this key. One with another number gets a suffix.
select m.key as value from tasks t cross join task_messages m on m.serial = t.serial and m.number = :number
where t.task_id = :task_id
union all
select m.key || ' ' from tasks t cross join task_messages m on m.serial = t.serial and m.key = :key and m.number <> :number
where t.task_id = :task_id;

-- name: stored_budget
-- row: Text
-- Get the budget of a task, if it has one.
select budget as value from tasks where task_id = :task_id and budget is not null;

-- name: stored_step_input
-- row: Scalar
-- Return a row if a step has a recorded input.
select s.number as value from tasks t cross join steps s on s.serial = t.serial and s.key = :key
where t.task_id = :task_id and s.input is not null;

-- name: import_message
-- Insert a message, unless the task has one with its number or key. In the exports of earlier versions, only the
-- history shows that a task received its last message.
insert into task_messages (serial, number, mailbox, key, sent_at, is_received, value)
values ((select serial from tasks where task_id = :task_id), :number, :mailbox, :key, :sent_at,
  case when :is_received = 1 or exists (
    select 1 from steps s where s.serial = (select serial from tasks where task_id = :task_id) and s.name = 'receive'
      and (s.detail like '{"type":"received",%' or s.detail like '{"type":"refused",%')
      and s.detail like '%"number":' || cast(:number as bigint) || '}') then 1 else 0 end,
  :value)
on conflict do nothing;

-- name: import_budget
-- Insert a budget, unless another of its tasks has brought it.
insert into budgets (budget, usd, tokens, allowed_usd, allowed_tokens, spent_usd, spent_tokens, question_id,
                     unpriced_tokens)
values (:budget, :usd, :tokens, :allowed_usd, :allowed_tokens, :spent_usd, :spent_tokens, :question_id,
        :unpriced_tokens)
on conflict do nothing;

-- name: import_step_input
-- Give a step its input.
update steps set input = :input where serial = (select serial from tasks where task_id = :task_id) and key = :key;

-- name: budgets_to_check
-- row: BudgetRow
-- List the budgets of all scopes.
select * from budgets where budget > :after order by budget limit :limit;

-- name: last_possible_import
-- row: Scalar
-- Get the time after which no task was imported, or -1. Any of the removed events may have recorded an import.
select coalesce((select max(at) from events where type = :imported),
  case when exists (select 1 from retention_progress where what = 'events' and removed > 0)
  then coalesce((select at from events order by seq limit 1), :now) end, -1) as value;

-- name: cost_history
-- row: CostHistory
-- Check whether retention has removed any costs, and whether any task has changed its queue.
select case when exists (select 1 from removed_costs) or exists (select 1 from removed_label_costs) then 1 else 0 end as has_removals,
  case when exists (select 1 from task_edits e join tasks t on t.serial = e.serial where e.queue <> t.queue) then 1 else 0 end as has_moves;

-- name: removed_label_spending
-- row: RemovedSpending
-- Add up the costs of removed tasks whose labels contain the text `label`.
select labels, day, sum(cost_usd) as usd from removed_label_costs where instr(labels, :label) > 0 group by labels, day;

-- name: charges_of_budgets
-- row: BudgetCharges
-- Add up the model jobs of the tasks that the budgets from `first` to `last` cover. A job may not have been charged if it was
-- imported, if its task has changed its queue, or if its task may have got a workflow's budget only afterwards.
with recursive page as (select budget, scope, name from budgets where budget >= :first and budget <= :last),
family (budget, scope, serial, queue, is_doubtful) as (
  select b.budget, b.scope, t.serial, t.queue,
    b.scope = 'family' and exists (select 1 from task_edits e where e.serial = t.serial and e.queue <> t.queue)
  from page b cross join tasks t on t.task_id = b.name where b.scope in ('task', 'family')
  union all
  select f.budget, f.scope, t.serial, t.queue,
    f.is_doubtful or exists (select 1 from task_edits e where e.serial = t.serial and e.queue <> t.queue)
  from family f cross join tasks t on t.parent = f.serial and t.queue + 0 = f.queue where f.scope = 'family'),
covered as (
  select budget, serial, is_doubtful from family
  union all
  select b.budget, x.serial, false from page b cross join task_labels x on x.label = b.name where b.scope = 'label'
  union all
  select b.budget, t.serial, exists (select 1 from task_edits e where e.serial = t.serial and e.queue <> t.queue)
  from page b cross join queues q on q.name in (b.name, b.name || '.landing') cross join lanes l on l.queue = q.queue
    cross join tasks t on t.lane = l.lane
  where b.scope = 'queue'
  union all
  select b.budget, t.serial, t.budget = b.budget and coalesce((select p.budget from tasks p where p.serial = t.parent), '') <> b.budget
  from page b cross join tasks t on t.budget >= b.budget and t.budget < {after_nested_budgets(b.budget)} where b.scope = 'workflow')
select c.budget, j.created_at / 86400000000 as first_day, j.updated_at / 86400000000 as last_day,
  (j.updated_at + :commit_us) / 86400000000 as commit_day,
  case when c.is_doubtful or j.created_at <= :imported_until then 1 else 0 end as is_doubtful,
  case when j.uncounted > 0 then j.usage else '{}' end as usage, count(*) as jobs, coalesce(sum(j.cost_usd), 0) as usd,
  coalesce(sum(case when j.uncounted = 0 then cast(j.counted_tokens as double precision) end), 0) as tokens
from covered c cross join jobs j on j.serial = c.serial group by 1, 2, 3, 4, 5, 6;

-- name: correct_budget
-- Replace what a budget has spent.
update budgets set spent_usd = :spent_usd, spent_tokens = :spent_tokens where budget = :budget;

-- name: count_unfinished_pipelines
-- row: Scalar
-- Count the unfinished tasks that have recorded steps. This statement and the next two also run on older schemas.
select count(*) as value from tasks t where t.state < 3 and exists (select 1 from steps s where s.serial = t.serial);

-- name: count_budgets_in_use
-- row: Scalar
-- Count the rules for the budgets of labels, and the budgets of unfinished workflows.
select (select count(*) from budget_rules) + count(*) as value from budgets b
where b.scope = 'workflow' and exists (select 1 from tasks t where t.budget = b.budget and t.state < 3);

-- name: count_dollar_budgets_in_use
-- row: Scalar
-- Count those of `count_budgets_in_use` that have no limit in tokens.
select (select count(*) from budget_rules where tokens is null) + count(*) as value from budgets b
where b.scope = 'workflow' and b.tokens is null and exists (select 1 from tasks t where t.budget = b.budget and t.state < 3);
