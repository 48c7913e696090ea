"""The size limits and timeouts that several modules share. A constant with one user is defined there.

A name ends with its unit and bound, as in `_BYTES_MAX`. `_US` means microseconds. A *brief* is a task's
input, a *lease* is a worker's temporary hold on a task, and a *model job* is the record of one LLM call.
*Overdue* work is expired leases and due retries. docs/reference/glossary.md has the other terms.
"""

from typing import Final

SECOND_US: Final = 1_000_000
DAY_SECONDS: Final = 86_400
NEVER_US: Final = 2**62

BRIEF_BYTES_MAX: Final = 1 << 20
LAYOUT_CHARS_MAX: Final = 768 << 10  # with its brief, it must fit in D1's rows of 2 MB
OUTPUT_BYTES_MAX: Final = 1 << 20
INPUT_BYTES_MAX: Final = 1 << 20
ERROR_BYTES_MAX: Final = 8 << 10
REASON_BYTES_MAX: Final = 8 << 10
NOTE_BYTES_MAX: Final = 8 << 10
INSTRUCTIONS_BYTES_MAX: Final = 32 << 10  # instructions for a queue or a task kind
PROGRESS_BYTES_MAX: Final = 1_000  # the progress message in a heartbeat
CHECKPOINT_BYTES_MAX: Final = 64 << 10
RECORD_BYTES_MAX: Final = 1 << 20  # a record's value
PAYLOAD_BYTES_MAX: Final = 1 << 20  # a feed item's payload
LEASE_OUTPUTS_BYTES_MAX: Final = 4 << 20
QUESTIONS_WITH_LEASE_MAX: Final = 20  # the newest questions are kept
BLOB_BYTES_MAX: Final = 16 << 20
CHUNK_BYTES_MAX: Final = 1 << 20  # blobs are stored in chunks of this size
DESCRIPTION_BYTES_MAX: Final = 8 << 10
DETAIL_CHARS_MAX: Final = 350  # an error message that quotes a parser

WORKER_CHARS_MAX: Final = 200
LABEL_CHARS_MAX: Final = 200  # an API key's label

CLAIMS_PER_BATCH_MAX: Final = 100
SUBMITS_PER_BATCH_MAX: Final = 100
HEARTBEATS_PER_BATCH_MAX: Final = 100
TASKS_PER_BATCH_MAX: Final = 1_000
RESOURCES_PER_TASK_MAX: Final = 32
LABELS_PER_TASK_MAX: Final = 8
CONCURRENCY_MAX: Final = 1_000_000
HELD_BACK_COUNTED_MAX: Final = 1_000  # a queue's backlog counts at most this many tasks blocked by limits
WORKER_PAUSE_SECONDS_MAX: Final = 3_600  # the longest pause that a non-admin key can request
BATCH_BYTES_MAX: Final = 2 << 20  # one batch of tasks from a file; the service accepts 4 MiB
WRITES_PER_BATCH_MAX: Final = 100
MODEL_CHARS_MAX: Final = 200  # an LLM's name
USAGE_BYTES_MAX: Final = 64 << 10  # the usage report of a model job

CHILDREN_PER_SPLIT_MAX: Final = 100
CHILDREN_PER_UPDATE_MAX: Final = 1_000
DEPENDENCIES_PER_TASK_MAX: Final = 100
PRIORITY_MAX: Final = 1_000

DELAY_SECONDS_MAX: Final = 30 * DAY_SECONDS
KEY_REMINDER_SECONDS: Final = 3_600  # between the warnings of a process whose API key expires soon
RETRY_AFTER_SECONDS_MAX: Final = 30


QUERY_CHARS_MAX: Final = 4_096
SCENTS_MAX: Final = 100  # results, steps or warnings in one search response
NOUN_TEXT_BYTES_MAX: Final = 256 << 10  # the indexed text of a record or file: half from each end
TRIGGER_CHARS_MAX: Final = 1_000  # the text of a reflex trigger that queries are compared with
SLICE_BYTES_DEFAULT: Final = 4 << 10
DOCUMENT_FILE_BYTES_MAX: Final = 16 << 20  # a file or pipe with one document, which may be mostly whitespace
KEY_FILE_BYTES_MAX: Final = 64 << 10
PAGE_DEFAULT: Final = 100
PAGE_MAX: Final = 1_000
PAGE_BYTES_MAX: Final = 4 << 20  # total size of the documents on a page of records or feed items
EVENTS_PAGE_MAX: Final = 10_000
FEED_PAGE_MAX: Final = 10_000
WAIT_SECONDS_MAX: Final = 30  # the longest wait of a long-polling request
TOOL_WAIT_SECONDS_MAX: Final = 25  # the longest wait of an MCP tool call; many clients time out at 30

OVERDUE_BATCH_MAX: Final = 100
GROUPS_RECHECKED: Final = 4  # task groups waiting for a resource that are rechecked when it is released
OVERDUE_ROUNDS_MAX: Final = 10  # rounds of overdue work (about 10 ms) before yielding to other requests
UPLOAD_SECONDS: Final = 3_600  # how long staged chunks are kept while an upload is idle
LOST_RACES_MAX: Final = 5  # retries of an operation whose rows were changed concurrently
BATCH_OPERATIONS_MAX: Final = 512  # operations per transaction on the event loop
# checkpoint when the write-ahead log has this many pages (three large blobs)
CHECKPOINT_PAGES: Final = 12_000
WAL_BYTES_LARGE: Final = 64 << 20  # truncate the log file at this size, blocking writers for longer
BUSY_SECONDS_MAX: Final = 5  # how long a writer waits for another process's transaction
CONNECT_SECONDS_MAX: Final = 5  # timeout for connecting to each database host
DATABASE_WAIT_SECONDS_MAX: Final = 10  # how long an operation waits for an unresponsive database
SILENCE_SECONDS_MAX: Final = 3  # how long a database connection may be silent before it is checked
CLOSING_DISK_SECONDS_MAX: Final = 2  # how long closing a store waits for a standby
STATEMENT_SECONDS_MAX: Final = 30  # timeout for one SQL statement of a write operation
IDLE_WRITE_SECONDS_MAX: Final = 4  # timeout for an idle write transaction; less than LOCK_SECONDS_MAX
OPTIMISTIC_PAUSE_TRANSACTIONS: Final = 32  # transactions that avoid cached rows after those proved stale
LARGE_BATCH_MIN: Final = 8  # on PostgreSQL, a submit of this many results may start during another's write
POOL_CONNECTIONS: Final = 4  # the default `pool_size` of a PostgreSQL store, including the listener
D1_JSON_BYTES_MAX: Final = 1_500_000  # rows written by one statement; D1 limits a value to 2 MB
D1_CHANGE_POLL_SECONDS: Final = 2  # how often the service polls D1 for writes by other processes
CACHED_ROWS_MAX: Final = 10_000
READERS_MAX: Final = 4  # read-only connections, in addition to the writer
QUERY_WAIT_SECONDS_MAX: Final = 30  # how long closing a store waits for a running query

VERIFY_ROWS_PAGE: Final = 5_000  # page size for rows without documents
VERIFY_BYTES_PAGE: Final = 32  # page size for rows with a document of up to 1 MiB
REAP_SECONDS_MAX: Final = 60  # the longest allowed interval between reaper runs
HEAD_BYTES_MAX: Final = 64 << 10  # request line plus headers; also applies to trailers and chunk framing
HEADERS_MAX: Final = 100  # per request
BODY_SECONDS_MAX: Final = 1_800  # for a whole body, which allows the largest blob at 75 kbit/s
WRITE_SECONDS_MAX: Final = 60  # for a client to accept the next part of a response
WRITE_BYTES: Final = 32 << 10  # the size of such a part
WAITERS_TICK_SECONDS: Final = 0.5  # how often waiting claims poll for changes that no local commit signals
STREAM_KEEPALIVE_SECONDS: Final = 15  # keep-alive interval on an idle stream
STOP_SECONDS_MAX: Final = 20  # how long a stopping service waits for requests in flight
SIGN_IN_LINK_SECONDS: Final = 600
SESSION_SECONDS: Final = 8 * 3_600  # lifetime of a web UI session
PARKED_SHOWN_MAX: Final = 200  # parked tasks per page of /work
EVENTS_SEARCHED_MAX: Final = 500_000  # event log entries scanned to find a task's events
SHOWN_CHARS_MAX: Final = 64 << 10  # of a document in the web UI; the API returns all of it
SAMPLES_MAX: Final = 60  # minutes of history that the dashboard keeps
MESSAGE_BODY_BYTES_MAX: Final = 1 << 20
MESSAGE_NAMES_MAX: Final = 8  # random filenames tried for one message before giving up
TOPIC_MESSAGE_BYTES_MAX: Final = 1_024  # a message in the ordered log must fit one Hedera chunk

LEASE_SECONDS_MAX: Final = 3_600
TITLE_CHARS_MAX: Final = 200  # the title of a workspace task
CONTESTS_PER_CLAIM: Final = 3  # default number of tasks that one claim-next competes for before giving up
MISSED_RETRY_SECONDS: Final = 1  # suggested retry delay after a lost contest
CLAIM_REPLAY_SECONDS: Final = 86_400  # how long a claim's idempotency key replays the first response
# A claim is considered abandoned if one of its steps, including a network call, takes longer than this.
CLAIM_STEPS_SECONDS: Final = 60
# How many times to poll a running claim with the same idempotency key, or a log that is lagging.
CLAIM_POLLS_MAX: Final = 100
CLAIM_POLL_SECONDS: Final = 0.1  # the interval between those polls

TASKS_PER_CHANGE_MAX: Final = 200  # requeued or cancelled in one transaction
TASKS_SCANNED_MAX: Final = 10_000  # tasks scanned at a time for matches to a filter
FAILURES_SCANNED_MAX: Final = 5_000
JOBS_SCANNED_MAX: Final = 50_000  # model jobs scanned to total their cost
RECLAIM_SECONDS_MAX: Final = 10  # how long a crashed task is kept for its worker, in case that has survived
AGENT_KEEP_ALIVE_SECONDS: Final = 120  # between the reports of a joined agent whose state is unchanged
ANNOUNCE_SECONDS: Final = 20  # how often a worker announces itself
APP_HEARTBEAT_SECONDS: Final = 5  # the default for a Python app's tasks
WORKER_GONE_SECONDS: Final = 3 * ANNOUNCE_SECONDS
NOTES_SHOWN_MAX: Final = 200  # notes on a task's page, and as many questions
ALERT_CHARS_MAX: Final = 600  # a question or error quoted in an alert
ALERT_TASKS_NAMED: Final = 20  # tasks named in an alert about many tasks
ALERT_ROLE_SECONDS: Final = 15  # how long a silent node keeps the role of sending alerts

RETENTION_DAYS_MAX: Final = 36_500
REMOVED_TASKS_PAGE: Final = 200  # tasks removed per transaction, which takes a few milliseconds
REMOVED_ROWS_PAGE: Final = 1_000  # rows without documents removed per transaction
ERASURE_TRANSACTIONS_MAX: Final = 50  # per stage of one request; the response says if more remain
ERASED_VERSIONS_PAGE: Final = 200  # of records or objects, per transaction

INTEGER_MAX: Final = 2**53 - 1  # the largest integer that JavaScript represents exactly

# Transcripts
TRANSCRIPT_ENTRY_BYTES_MAX: Final = 64 << 10
TRANSCRIPT_LABEL_CHARS_MAX: Final = 200
TRANSCRIPT_ENTRIES_PER_APPEND_MAX: Final = 100
TRANSCRIPT_HEAD_BYTES: Final = 1 << 20  # kept from the beginning of an attempt
TRANSCRIPT_TAIL_BYTES: Final = 1 << 20  # kept from its end
TRANSCRIPT_ENTRY_OVERHEAD_BYTES: Final = 256  # counted for each entry, which also limits their number
TRANSCRIPT_PAGE_BYTES_MAX: Final = 512 << 10
STREAMS_PER_REQUEST_MAX: Final = 200

# Durable steps
STEPS_PER_RECORD_MAX: Final = 100
STEP_NAME_CHARS_MAX: Final = 200
STEP_OUTPUT_BYTES_MAX: Final = 256 << 10  # a larger output is stored in blobs
STEP_DETAIL_BYTES_MAX: Final = 8 << 10
STEP_OVERHEAD_BYTES: Final = 1_000  # the fields of a step that are not measured, with their names
STEP_PAGE_BYTES_MAX: Final = 2 << 20
BLOBS_PER_STEP_MAX: Final = 64
STEP_INPUT_CHARS_MAX: Final = 16_000
MESSAGE_VALUE_BYTES_MAX: Final = 128 << 10
MESSAGES_PER_PAGE_MAX: Final = 20  # each may have the maximum size
REMOVED_STEPS_PAGE: Final = 2_000  # per transaction, unless one task and its descendants have more

# Statistics
STATISTICS_EVENTS_PAGE: Final = 2_000  # events counted in one transaction
STATISTICS_JOBS_PAGE: Final = 250  # model jobs, or imported changes, counted in one transaction
# How long buckets are kept, by their length.
STATISTICS_KEPT_SECONDS: Final = {86_400: 400 * 86_400, 3_600: 35 * 86_400, 60: 26 * 3_600}
UNLIMITED: Final = "unlimited"  # on the command line, in place of a number, it removes that limit
