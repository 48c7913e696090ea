# How the tests run. make/runner/groups.py lists what `make test` and `make test-slow` run.

# Tests start hundreds of processes, which would each recompile their modules without bytecode caching.
unexport PYTHONDONTWRITEBYTECODE
# Most tests wait for another process, a terminal or a disk, so use more processes than cores.
PROCESSES ?= 3

# Options of `make test`, `make test-slow` and `make quick`.
ONLY :=
STOP :=
RUNNER = $(BIN)/python -m make.runner $(if $(ONLY),--only '$(ONLY)') $(if $(filter-out 0,$(STOP)),--stop)

test-environment: user-namespaces
	@$(MAKE) --no-print-directory --jobs 8 test-tools .venv/newest/installed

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

.PHONY: test-environment suite edge suite-stub lock-suite agents mcp-conformance
