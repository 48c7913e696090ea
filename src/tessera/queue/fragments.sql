-- name: is_rerun
-- An event's `data` records a rerun. This is the condition of the index `reruns_by_original`.
$1 like '{"from_step":%'

-- name: event_has_text
-- An event's `data` has text that is removed with its task. This is the condition of the index `events_with_text`.
((type = 52 and data is not null) or {is_rerun(data)})

-- name: has_python_history
-- The first step of the task with this serial is one that only a Python task function records.
exists (select 1 from steps s where s.serial = $1 and s.number = 1 and s.kind = 'internal')
