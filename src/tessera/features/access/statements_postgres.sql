-- name: last_events_of_keys
-- row: KeyEvent
-- When each API key in a JSON array last appears in the latest :count events.
select e.key_id, max(e.at) as at from events e
where e.seq > (select max(seq) from events) - :count
  and e.key_id in (select json_array_elements_text(cast(:key_ids as json)))
group by e.key_id;
