-- name: transcript_ends
-- row: TranscriptEnd
-- Get the last transcript entry of each task in `serials` (a JSON array).
select x.serial, x.position, x.attempt, x.number, x.used, x.label
from json_each(:serials) j cross join transcripts x on x.serial = j.value
  and x.position = (select max(position) from transcripts where serial = j.value);

-- name: insert_transcript_entry
-- Insert an entry of a transcript.
insert into transcripts (serial, position, size, attempt, number, used, at, exit_code, kind, label, text)
values (:serial, :position, :size, :attempt, :number, :used, :at, :exit_code, :kind, :label, :text);

-- name: trim_transcript
-- Delete the entries between the beginning and the end of an attempt. The beginning of a stream is longer.
delete from transcripts where serial = :serial and attempt = :attempt and used > :head and used <= :tail
  and (used > :stream_head or kind not in ('chunk', 'reset'));

-- name: transcript_sizes
-- row: TranscriptSize
-- List the sizes of a task's entries after a position.
select position, size from transcripts where serial = :serial and position > :after order by position limit :limit;

-- name: transcript_between
-- row: TranscriptRow
-- List a task's entries after one position and up to another.
select serial, position, size, attempt, number, used, at, exit_code, kind, label, text
from transcripts where serial = :serial and position > :after and position <= :last order by position;

-- name: last_transcript_sizes
-- row: TranscriptSize
-- List the sizes of a task's last entries, newest first.
select position, size from transcripts where serial = :serial order by position desc limit :limit;

-- name: stream_entries
-- row: StreamRow
-- List the next entry for each [serial, position] in `places` (a JSON array), and those within `size` bytes after it.
select j.key as place, x.position, x.size, x.kind, x.label, case when x.kind = 'chunk' then x.text else '' end as text
from json_each(:places) j cross join transcripts x on x.serial = j.value ->> 0 and x.position > j.value ->> 1
  and x.position <= :size + (select min(position) from transcripts where serial = j.value ->> 0 and position > j.value ->> 1)
order by j.key, x.position;

-- name: has_inherited_steps
-- row: Scalar
-- Return a row if a requeue has copied steps to a task.
select number as value from steps where serial = :serial and number = 1 and is_inherited = 1;
