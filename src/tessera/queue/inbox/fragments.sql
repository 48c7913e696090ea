-- name: is_pending_in_inbox
-- A row of `inbox` awaits delivery, or the creation of what it needs (see `delivery.py`).
(action is not null or problem like 'needs %')
