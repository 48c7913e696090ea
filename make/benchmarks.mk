##@ Benchmarks

bench: .venv/dev  ## measure the queue operations in benchmarks/README.md; the bench-* targets measure the rest
	$(BIN)/python -m benchmarks.startup
	$(BIN)/python -m benchmarks.queue
	$(BIN)/python -m benchmarks.floor_sqlite
	$(BIN)/python -m benchmarks.scale
	$(BIN)/python -m benchmarks.limits
	$(BIN)/python -m benchmarks.stalls
	$(BIN)/python -m benchmarks.schedules

bench-service: .venv/dev wrk  ## measure the HTTP service
	$(BIN)/python -m benchmarks.http
	$(BIN)/python -m benchmarks.servers
	$(BIN)/python -m benchmarks.admission
	$(BIN)/python -m benchmarks.many_queues
	$(BIN)/python -m benchmarks.recipients

bench-data: .venv/dev  ## measure records, blobs, search, lite claims and large task files
	$(BIN)/python -m benchmarks.store
	$(BIN)/python -m benchmarks.blobs
	$(BIN)/python -m benchmarks.recall
	$(BIN)/python -m benchmarks.erase_data
	$(BIN)/python -m benchmarks.lite
	$(BIN)/python -m benchmarks.plans
	$(BIN)/python -m benchmarks.enqueue_files

bench-team: .venv/dev tmux agent-programs  ## measure the merge queue, the sandbox, idle agents, wakes and messages
	$(BIN)/python -m benchmarks.merge_queue
	$(BIN)/python -m benchmarks.sandbox
	$(BIN)/python -m benchmarks.idle_team
	$(BIN)/python -m benchmarks.wake
	$(BIN)/python -m benchmarks.messages .

bench-peers: .venv/bench .venv/peers/installed postgres redis  ## compare Tessera's worker with five other queues; PEERS="--help" lists the options
	$(BIN)/python -m benchmarks.peers $(PEERS)

bench-pages: .venv/dev  ## time every page of the web UI with a million finished tasks
	$(BIN)/python -m benchmarks.pages

bench-durable: .venv/bench postgres  ## compare durable steps and typed tasks with DBOS, and measure a long conversation
	$(BIN)/python -m benchmarks.durable
	$(BIN)/python -m benchmarks.remote_steps
	$(BIN)/python -m benchmarks.conversation

bench-limits: .venv/dev postgres  ## measure steps under provider limits and tenants' budgets on a distant PostgreSQL server
	$(BIN)/python -m benchmarks.remote_limits
	$(BIN)/python -m benchmarks.full_limit
	$(BIN)/python -m benchmarks.remote_children

bench-streams: .venv/dev postgres  ## measure the delay of 100 streams from a worker to their readers
	$(BIN)/python -m benchmarks.streams

bench-postgres: .venv/dev postgres  ## compare Tessera with bare SQL on PostgreSQL
	$(BIN)/python -m benchmarks.postgres
	$(BIN)/python -m benchmarks.idle_fleet
	$(BIN)/python -m benchmarks.floor_postgres
	$(BIN)/python -m benchmarks.young_store

.PHONY: bench bench-service bench-data bench-team bench-peers bench-pages bench-durable bench-limits bench-streams bench-postgres
