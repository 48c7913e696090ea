# How the tests run. make/runner/targets.py lists what each target runs.

# Tests start hundreds of processes, which would each recompile their modules without bytecode caching.
unexport PYTHONDONTWRITEBYTECODE
# Most tests wait for another process, a terminal or a disk, so use more processes than cores.
PROCESSES ?= 3

# Options of `make quick`, `make test` and the targets below.
ONLY :=
STOP :=
SHARD ?=
unexport SHARD
RUNNER = $(BIN)/python -m make.runner $(if $(ONLY),--only '$(ONLY)') $(if $(filter-out 0,$(STOP)),--stop) $(if $(SHARD),--shard '$(SHARD)')

JOB_TARGETS := $(addprefix test-,$(JOBS))

##@ More tests

test-all:  ## `make test` and the six jobs below
test-agents: user-namespaces  ## mail, wakes and real agent programs
test-durable:  ## workers, durable tasks, model SDKs and the data of earlier releases
test-packaging: user-namespaces  ## docs, examples, deployment recipes and wheels
test-service:  ## commands, clients, MCP, HTTP and the web UI
test-store:  ## the queue and the store, on SQLite, PostgreSQL and D1
test-team: user-namespaces  ## coding agents, the merge queue, the sandbox and forges
test-rest:  ## `make test-all` without what `make test` runs
test-slow:  ## the tests that are marked `slow`

$(JOB_TARGETS): test-%:
	@$(MAKE) --silent --jobs 8 tools-$*
	@$(RUNNER) $@

test-all test-rest test-slow: user-namespaces
	@$(MAKE) --silent --jobs 8 test-tools
	@$(RUNNER) $@

coverage: export COVERAGE_FILE := $(CURDIR)/build/coverage/data
coverage: .venv/test  ## the lines that `make test` executes
	rm -rf build/coverage && mkdir -p build/coverage
	COVERAGE_PROCESS_START='$(CURDIR)/pyproject.toml' $(RUNNER) test
	$(BIN)/coverage combine --quiet
	$(BIN)/coverage report --skip-covered --include 'src/*'

##@ Conformance and interoperability

BACKEND ?= store
# The suite restarts an external service, so it runs serially by default.
SUITE_PROCESSES ?= 0
SUITE ?= conformance
# How often `make agents` runs each scenario.
TIMES ?= 1

suite: .venv/test $(if $(filter edge d1 http-d1,$(BACKEND)),cloudflare) $(filter pgbouncer,$(BACKEND))  ## the conformance suite, on BACKEND=store, http, asgi, edge, postgres, pgbouncer, http-postgres, d1, http-d1
	BACKEND=$(BACKEND) $(BIN)/python -m pytest $(SUITE) -p no:schemathesis --numprocesses $(SUITE_PROCESSES) --dist loadfile

edge: tools-service  ## the tests of the service, through its Cloudflare Worker
	$(BIN)/python -m pytest tests/server -p tests.system.cloudflare.through_edge -rx \
		--numprocesses $(PROCESSES) --dist loadfile

suite-stub: .venv/test  ## show that every conformance test fails on an empty backend
	$(BIN)/python -m conformance.stub

lock-suite: .venv/test  ## accept changes to the conformance suite
	$(BIN)/python -m conformance.lock

agents: .venv/test tmux agent-programs  ## scenarios with real agent programs, each TIMES=1 times, and five releases of tmux
	$(BIN)/python -m interop.agents --times $(TIMES) --processes $(PROCESSES)

mcp-conformance: .venv/test .venv/mcp  ## the official MCP conformance suite and inspector, on /mcp
	$(BIN)/python -m pytest interop/mcp

.PHONY: $(JOB_TARGETS) test-all test-rest test-slow coverage suite edge suite-stub lock-suite agents mcp-conformance
