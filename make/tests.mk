# How the tests run. The `slow` marker decides whether a test is in `make test`: see tests/README.md.

# Tests start hundreds of processes, which would each recompile their modules without bytecode caching.
unexport PYTHONDONTWRITEBYTECODE
# Most tests wait for another process, a terminal or a disk, so use more processes than cores.
PROCESSES ?= 3
# For `make test`, whose CPU time is the limit: three processes leave a fifth of two cores idle.
TEST_PROCESSES ?= 5
# Syncs and file creation take a fifth of the tests' CPU time, so tests/ uses a RAM disk if there is room.
# The conformance suite on the in-process store, `make suite` and the long tests use the real disk.
IN_MEMORY ?= $(shell df -Pk /dev/shm 2> /dev/null | awk 'NR == 2 && $$4 > 4000000' | grep -q . \
	&& ! grep -q ' /dev/shm .*noexec' /proc/mounts && echo TMPDIR=/dev/shm)
# Keeping every temporary directory would take 4 GB, and pytest lists them all to name the next one.
PYTEST = $(IN_MEMORY) $(BIN)/python -m pytest -o tmp_path_retention_policy=failed
IN_PARALLEL = --numprocesses $(TEST_PROCESSES) --dist loadfile --no-loadscope-reorder
# Only a slow test needs the Schemathesis plugin.
NOT_SLOW := -m 'not slow' -p no:schemathesis

# The tests that `make quick` runs.
QUICK_FEATURES := access data handover lineage retention schedules statistics steps transcripts triage workflows queue/limits/operations queue/waits
QUICK := $(addprefix tests/features/,$(QUICK_FEATURES)) $(sort $(wildcard tests/features/queue/test_*.py)) \
	$(addprefix tests/,core mcp cli/test_front_page.py cli/test_help.py system/test_import_cycles.py)

# The parts of `make test`, which run concurrently. `test-parallel` runs whatever no other part does.

CHECKED := tests/system/repository/test_source_rules.py tests/system/repository/test_docs.py
# Thousands of short tests, and those that import the slow MCP and Hedera SDKs. Every parallel process would collect
# them, so each of these groups runs in one process instead. They must finish before the parallel tests.
SERIAL_operations := $(addprefix tests/features/,access data erasure handover lineage lite queue retention schedules statistics steps transcripts triage workflows) \
	$(addprefix tests/,core library swarm/forges swarm/plans system/cases/test_claims_log.py system/documents system/operations)
SERIAL_commands := $(addprefix tests/,cli client mcp service/pages)
SERIAL_service := tests/service/openapi $(sort $(wildcard tests/service/test_*.py))
SERIAL_storage := $(addprefix tests/,storage/test_postgres_statements.py features/upkeep $(addprefix system/,crash model powercut race sizes))
SERIAL := $(SERIAL_operations) $(SERIAL_commands) $(SERIAL_service) $(SERIAL_storage)
SERIAL_TARGETS := test-operations test-commands test-service test-storage
# The largest conformance workloads. `make test` runs them in-process, and `make test-slow` on further backends.
LARGE := concurrent_claims_lease_each_task_once or after_mixed_outcomes or several_queues_are_served_by_weight
# The conformance tests that `make test` runs through the Cloudflare Worker.
THROUGH_THE_EDGE := $(addprefix conformance/,service/test_t11_mcp.py service/test_t22_pages.py test_st03_objects.py)
# Those that it runs on D1. The whole suite takes several minutes there: make suite BACKEND=d1
ON_D1 := $(addprefix conformance/,test_t05_fencing.py test_t08_split.py)
# Those that it runs through PgBouncer. `make test-slow` runs them all.
POOLED := $(sort $(wildcard conformance/test_t05_*.py conformance/test_t2[78]_*.py conformance/test_st01_*.py))

test-conventions: .venv/dev
	$(BIN)/python -m pytest $(CHECKED) $(NOT_SLOW)

test-packages: test-parallel test-serial

test-serial: $(SERIAL_TARGETS)

$(SERIAL_TARGETS): test-%: test-tools
	$(PYTEST) $(SERIAL_$*) $(NOT_SLOW)

test-parallel: test-tools
	$(PYTEST) tests $(NOT_SLOW) $(IN_PARALLEL) $(addprefix --ignore ,$(CHECKED) $(SERIAL) tests/frameworks)

# All of them in one process, because every process that collects these tests imports three agent frameworks.
test-frameworks: .venv/dev
	$(PYTEST) tests/frameworks -p no:schemathesis

# Replay reads bytecode, frames and asyncio's internals, which change in every version of Python.
REPLAY := $(foreach name,concurrency control_flow missed_calls replay self_check similar_calls step_changes unwinding,tests/durable/test_$(name).py)
# It needs the OpenAI Agents SDK, which that environment lacks.
REPLAY += --deselect tests/durable/test_concurrency.py::test_the_agents_sdk_awaits_only_its_own_branches
NEWEST_PYTEST = $(IN_MEMORY) .venv/newest/bin/python -m pytest -o tmp_path_retention_policy=failed -m 'not slow and not external'

test-newest-python: .venv/newest/installed
	$(NEWEST_PYTEST) $(REPLAY)

test-newest-generated: .venv/newest/installed
	$(NEWEST_PYTEST) tests/system/durable/differential

# These need only Python, so they run while the other tools download.
test-sqlite: .venv/dev
	$(MAKE) --no-print-directory suite
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=http SUITE="conformance -k 'not ($(LARGE))'"
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=asgi SUITE=conformance/service

test-backends: test-sqlite test-tools
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=postgres SUITE="conformance -k 'not ($(LARGE))'"
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=pgbouncer SUITE="$(POOLED)"
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=edge SUITE="$(THROUGH_THE_EDGE)"
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=d1 SUITE="$(ON_D1)"

test-slow: test-large-workloads test-newest-generated

test-large-workloads: test-tools
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=http SUITE="conformance -k '$(LARGE)'"
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=postgres SUITE="conformance -k '$(LARGE)'"

##@ Conformance and interoperability

BACKEND ?= store
# The suite restarts an external service, so it runs serially by default.
SUITE_PROCESSES ?= 0
SUITE ?= conformance
# How often `make agents` runs each scenario.
TIMES ?= 1

suite: .venv/dev $(if $(filter edge d1 http-d1,$(BACKEND)),cloudflare) $(filter pgbouncer,$(BACKEND))  ## the conformance suite, on BACKEND=store, http, asgi, edge, postgres, pgbouncer, http-postgres, d1, http-d1
	BACKEND=$(BACKEND) $(BIN)/python -m pytest $(SUITE) -p no:schemathesis --numprocesses $(SUITE_PROCESSES) --dist loadfile

edge: .venv/dev cloudflare  ## the tests of the service, through its Cloudflare Worker
	$(BIN)/python -m pytest tests/service -p tests.system.cloudflare.through_edge -rx \
		--numprocesses $(PROCESSES) --dist loadfile

suite-stub: .venv/dev  ## show that every conformance test fails on an empty backend
	$(BIN)/python -m conformance.stub

lock-suite: .venv/dev  ## accept changes to the conformance suite
	$(BIN)/python -m conformance.lock

agents: .venv/dev tmux agent-programs  ## scenarios with real agent programs, each TIMES=1 times, and five releases of tmux
	$(BIN)/python -m interop.agents --times $(TIMES) --processes $(PROCESSES)

mcp-conformance: .venv/dev .venv/mcp  ## the official MCP conformance suite and inspector, on /mcp
	$(BIN)/python -m pytest interop/mcp

.PHONY: test-conventions test-packages test-serial test-parallel test-frameworks test-sqlite test-backends suite edge
.PHONY: $(SERIAL_TARGETS) test-large-workloads test-newest-python test-newest-generated suite-stub lock-suite agents mcp-conformance
