-- name: transcript_end
-- row: TranscriptEnd
-- Get the last entry of a task's transcript.
select position, attempt, number, used from transcripts where serial = :serial order by position desc limit 1;

-- name: insert_transcript_entry
-- Insert an entry of a transcript.
insert into transcripts (serial, position, size, attempt, number, used, at, exit_code, kind, label, text)
values (:serial, :position, :size, :attempt, :number, :used, :at, :exit_code, :kind, :label, :text);

-- name: trim_transcript
-- Delete the entries between the beginning and the end of an attempt.
delete from transcripts where serial = :serial and attempt = :attempt and used > :head and used <= :tail;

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
