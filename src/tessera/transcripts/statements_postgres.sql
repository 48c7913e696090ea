-- name: transcript_ends
-- row: TranscriptEnd
-- Get the last transcript entry of each task in `serials` (a JSON array).
select x.serial, x.position, x.attempt, x.number, x.used, x.label
from unnest(array(select json_array_elements_text(cast(:serials as json))::bigint)) j (value)
  join lateral (select * from transcripts where serial = j.value order by position desc limit 1) x on true;

-- name: insert_transcript_entry
-- rows: as arrays
-- Insert an entry of a transcript.
with changed as (
  insert into transcripts (serial, position, size, attempt, number, used, at, exit_code, kind, label, text)
  select * from unnest(:serial::bigint[], :position::bigint[], :size::bigint[], :attempt::bigint[], :number::bigint[],
    :used::bigint[], :at::bigint[], :exit_code::bigint[], :kind::text[], :label::text[], :text::text[]) v
  returning 1)
select 1 / (count(*) = cardinality(:serial::bigint[]))::int as all_of_them from changed;

-- name: stream_entries
-- row: StreamRow
-- List the next entry for each [serial, position] in `places` (a JSON array), and those within `size` bytes after it.
select j.place - 1 as place, x.position, x.size, x.kind, x.label, case when x.kind = 'chunk' then x.text else '' end as text
from json_array_elements(cast(:places as json)) with ordinality j (value, place)
  join lateral (
    select serial, position from transcripts where serial = (j.value ->> 0)::bigint and position > (j.value ->> 1)::bigint
    order by position limit 1) f on true
  join lateral (
    select * from transcripts where serial = f.serial and position between f.position and f.position + :size offset 0) x on true
order by j.place, x.position;
