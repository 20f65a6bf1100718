-- Wakes all waiters of a lock. $1: payload of the message.
SELECT pg_notify('fencelock', $1) WHERE :is_ready
