-- name: is_in_scope
-- The caller may read the search entry `e`. `queues` is a JSON array of numbers, and the other parameters are flags.
(case e.kind when 2 then :feeds::bigint = 1 else e.owner in integers(:queues) end and e.is_private <= :private::bigint)

-- name: searchable_items
-- The results, notes and feed items of the scope. Large numbers of the last two are underestimated.
select coalesce((select sum(done) from counts where queue in integers(:queues)), 0)::bigint
  + (select count(*) from (select 1 from notes where queue in integers(:queues) limit 5000) n)
  + case :feeds::bigint when 1 then (select count(*) from (select 1 from feed_items limit 5000) f) else 0 end

-- name: done_task
-- The serial of the done task that the search entry `e` is a note on, or null.
case when e.kind = 1 then
  (select r.serial from notes n cross join results r on r.serial = n.serial where n.note = e.position and r.ok = 1 limit 1) end
