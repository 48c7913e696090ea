-- name: tsvector
-- PostgreSQL's vector of `title` and `text`. Their words arrive split, so this is several times faster than `vector_of`.
(select coalesce(string_agg('''' || left(word, 500) || ''':' || least(place, 16383) || weight, ' '), '')::tsvector from (
  select word, place, 'A' as weight from unnest(string_to_array(:title, ' ')) with ordinality t (word, place)
  union all
  select word, place + octet_length(:title) + 1, 'D'
  from unnest(string_to_array(:text, ' ')) with ordinality d (word, place)
) w)

-- name: weighed_terms
-- The `terms` that `candidates.py` encodes, as a table on PostgreSQL.
select tsquery, weight, minor from json_to_recordset(cast(:terms as json)) t (tsquery tsquery, weight real, minor boolean)

-- name: has_major_term
-- The vector `words` has a row of the table `terms` that is not minor.
words @@ (select string_agg(tsquery::text, ' | ')::tsquery from terms where minor is not true)

-- name: approximate_rank
-- `ts_rank` ignores rarity, so each of the `terms` is ranked alone in `words`, and weighted. The sum approximates BM25.
(select sum(t.weight * ts_rank(array[0.5, 0.5, 0.5, 1.0]::real[], words, t.tsquery)) from terms t where words @@ t.tsquery)
  / cbrt(20 + length(words))
