# Development commands. Run `make` to list them.
.DEFAULT_GOAL := help
.PHONY: help demo quick test system-programs tmux postgres chromium browser pictures uplot typescript agent-programs cloudflare forges agents mcp-conformance check lint format docs site \
	test-tools test-conventions test-packages test-serial test-parallel test-frameworks test-sqlite test-backends test-slow suite edge suite-stub lock-suite \
	bench bench-service bench-data bench-swarm bench-pages bench-peers bench-durable bench-postgres soak chaos release clean

# Prefer the system's Python if it is new enough. It is an optimized build, unlike pyenv's default.
PYTHON ?= $(shell /usr/bin/python3 -c 'import ensurepip, tomllib; print("/usr/bin/python3")' 2> /dev/null || echo python3)
BIN := .venv/bin
COMMA := ,
BACKEND ?= store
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
# How often `make agents` runs each scenario.
TIMES ?= 1
# The suite restarts an external service, so it runs serially by default.
SUITE_PROCESSES ?= 0
SUITE ?= conformance
# Where the released package links to. Default: the remote `origin`, if that is a web URL.
URL :=
GITEA_VERSION := 1.25.5
# The chart library that the web UI serves. After changing the version, run `make uplot`.
UPLOT_VERSION := 1.6.32
# The diagram library that the documentation site serves.
MERMAID_VERSION := 12.4.0
# Of the npm package @octokit/openapi, which has GitHub's OpenAPI description.
GITHUB_API_VERSION := 24.0.0
# The conformance tests that `make test` runs through the Cloudflare Worker.
THROUGH_THE_EDGE := $(addprefix conformance/,service/test_t11_mcp.py service/test_t22_pages.py test_st03_objects.py)
# Those that it runs on D1. The whole suite takes several minutes there: make suite BACKEND=d1
ON_D1 := $(addprefix conformance/,test_t05_fencing.py test_t08_split.py)
# The tests that `make check` runs. `make test` does not repeat them.
CHECKED := tests/system/repository/test_source_rules.py tests/system/repository/test_docs.py
# The tests that `make test-slow` runs. They do not fit in the 25 minutes that CI allows for `make test`.
SLOW := $(addprefix tests/,system/sizes/test_sizes.py system/chaos/test_storm.py system/crash/test_postgres.py \
	$(addprefix system/cloudflare/,test_d1.py test_d1_sizes.py test_d1_statistics.py test_d1_workflows.py) $(addprefix system/model/,test_d1.py test_postgres.py) \
	$(addprefix system/agents/,test_costs.py test_live_codex.py test_mcp.py test_questions.py test_wakes_codex.py) \
	$(addprefix system/agents/,test_swarm.py test_swarm_beside_mcp.py test_wakes_claude.py) \
	alerts/test_at_size.py limits/test_many_waiting.py wake/test_foreground.py wake/test_tmux.py \
	system/agents/test_live_claude.py system/examples/test_stdlib_swarm.py \
	system/cases/test_wake_terminals.py system/repository/test_conformance_tools.py \
	$(addprefix upkeep/,test_deaths.py test_export_round_trip.py test_moving.py test_year.py) \
	service/openapi/test_schemathesis.py service/test_lifecycle.py storage/test_postgres_standby.py \
	$(addprefix system/forges/,test_faults_on_gitea.py test_faults_on_github.py test_idle.py) \
	$(addprefix swarm/,test_combinations.py test_git_setups.py test_machines.py) messages/test_power_cut.py \
	$(addprefix system/,agents/test_claude_sessions.py cases/test_wake_service.py chaos/test_failover.py chaos/test_guide.py) \
	$(addprefix system/repository/,test_agent_scene_runner.py test_remote_suite.py) wake/test_reasons.py wake/test_restless.py \
	system/operations/test_pages_on_each_store.py lite/test_crash.py lite/test_verifiers.py wake/test_crash.py)
# Thousands of short tests, and those that need the slow MCP and Hedera SDKs or a Gitea. They run in one process,
# since every parallel process would collect them and pay for those. They must finish before the parallel ones.
SERIAL := $(addprefix tests/,access core forges library lite mcp plans queue system/operations system/cases/test_claims_log.py \
	$(addprefix cli/,test_help.py test_lite.py test_lite_proving.py test_mcp.py) storage/test_postgres_statements.py \
	$(addprefix service/,openapi test_body_limits.py test_lite.py test_mcp.py test_mcp_errors.py test_mcp_short.py))
# The tests that `make soak-PART` runs in their long form. Each part takes less than 20 minutes on two cores.
SOAK.agents := tests/system/agents/% tests/wake/%
SOAK.api := tests/service/openapi/%
SOAK.crash := tests/system/crash/test_crash.py
SOAK.forges := tests/system/forges/%
SOAK.kills := tests/swarm/test_kills.py
SOAK.landing := tests/swarm/test_merge_queue.py tests/swarm/test_pull_requests.py
SOAK.machines := tests/swarm/test_machines.py
SOAK.model := tests/system/model/%
SOAK.powercut := tests/system/powercut/% tests/messages/% tests/system/crash/test_postgres.py
SOAK.races := tests/system/race/% tests/system/cases/%
SOAK.replay := tests/system/durable/differential/%
SOAK.sizes := tests/system/sizes/% tests/system/durable/test_%
SOAK.swarm := tests/swarm/%
SOAK.year := tests/upkeep/test_year.py
SOAK_PARTS := agents api crash forges kills landing machines model powercut races replay sizes swarm year
# The files that have a long form: by their own code, through Hypothesis, or through their directory's helpers.
HAS_LONG_FORM = $(sort $(shell grep -rlE --include 'test_*.py' 'TESSERA_LONG|long_runs|@given' tests) \
	$(foreach suite,cases durable model race sizes,$(wildcard tests/system/$(suite)/test_*.py)))
# $(call files_of,PARTS): the files with a long form that belong to these parts.
files_of = $(filter $(foreach part,$(1),$(SOAK.$(part))),$(HAS_LONG_FORM))
.PHONY: $(addprefix soak-,$(SOAK_PARTS))
LONG_PYTEST := TESSERA_LONG=1 $(BIN)/python -m pytest -o tmp_path_retention_policy=failed
# The tests that `make quick` runs.
QUICK := $(addprefix tests/,core access queue limits/operations lineage schedules handover transcripts steps waits records files recall triage workflows statistics \
	retention mcp cli/test_front_page.py cli/test_help.py system/test_import_cycles.py)
# The web UI tests use an installed browser. Otherwise they get the headless shell, which is smaller and faster.
CHROMIUM = $(if $(shell command -v chromium || command -v google-chrome),,chromium-headless-shell)
# The Debian packages for programs that need more than the package with their name.
APT.bwrap := bubblewrap
APT.chromium-headless-shell := chromium-headless-shell fonts-liberation
# $(call needs,WHO,PROGRAMS): install missing programs as root; otherwise report them.
needs = @missing=; $(foreach program,$(2),command -v $(program) > /dev/null || missing="$$missing $(or $(APT.$(program)),$(program))";) \
	test -z "$$missing" \
	|| { test "$$(id -u)" = 0 && apt-get update -qq && apt-get install -qq -y --no-install-recommends $$missing > /dev/null; } \
	|| { echo "$(1) need these packages:$$missing. Install them with apt-get, or their equivalents with brew."; exit 1; }
# $(call install,REQUIREMENT,UV_OPTIONS): uv takes a fifth of pip's time, but does not read pip.conf, so pip is the fallback.
install = $(BIN)/uv pip install --quiet --python $(BIN)/python $(2) -c constraints.txt -e '$(1)' \
	|| $(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt -e '$(1)'

help:  ## list the commands
	@awk 'BEGIN {FS = ":.*## "} /^[a-z-]+:.*## / {printf "  make %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

demo: .venv/base  ## watch scripted agents work on a scratch repository: about a minute once installed
	$(BIN)/tessera demo

quick: lint  ## lint, types and the fast tests; needs no Node, Chromium or PostgreSQL
	$(IN_MEMORY) $(BIN)/python -m pytest $(QUICK) -m 'not external' --numprocesses 2 --dist loadfile

test:  ## run all checks, and all tests except the slowest
	$(MAKE) --no-print-directory --jobs 8 check test-packages test-frameworks test-backends

test-tools: system-programs .venv/axe .venv/mermaid/$(MERMAID_VERSION) typescript agent-programs cloudflare forges

test-packages: test-serial test-parallel

# Keeping every temporary directory would take 4 GB, and pytest lists them all to name the next one.
test-serial: test-tools
	$(IN_MEMORY) $(BIN)/python -m pytest $(SERIAL) -p no:schemathesis -o tmp_path_retention_policy=failed $(addprefix --ignore ,$(SLOW))

test-parallel: test-tools
	$(IN_MEMORY) $(BIN)/python -m pytest tests -p no:schemathesis --numprocesses $(TEST_PROCESSES) --dist loadfile --no-loadscope-reorder \
		-o tmp_path_retention_policy=failed $(addprefix --ignore ,$(CHECKED) $(SLOW) $(SERIAL) tests/frameworks)

# In one process, because every process that collects these tests imports three agent frameworks.
test-frameworks: .venv/dev
	$(IN_MEMORY) $(BIN)/python -m pytest tests/frameworks -p no:schemathesis

test-slow: .venv/dev system-programs agent-programs cloudflare forges  ## the slow tests that `make test` leaves out
	$(IN_MEMORY) $(BIN)/python -m pytest $(SLOW) --numprocesses $(TEST_PROCESSES) --dist loadfile

# These need only Python, so they run while the other tools download.
test-sqlite: .venv/dev
	$(MAKE) --no-print-directory suite
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=http

test-backends: test-sqlite test-tools
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=postgres
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=edge SUITE="$(THROUGH_THE_EDGE)"
	$(IN_MEMORY) $(MAKE) --no-print-directory suite BACKEND=d1 SUITE="$(ON_D1)"

# One after the other, because apt-get takes a lock.
system-programs: postgres
	$(call needs,the tests,tmux vim nano less git-crypt git-lfs cargo bwrap $(CHROMIUM))

tmux:
	$(call needs,the wake tests,tmux vim nano less)

postgres:
	@command -v initdb > /dev/null || ls /usr/lib/postgresql/*/bin/initdb > /dev/null 2>&1 || { test "$$(id -u)" = 0 && apt-get update -qq && apt-get install -qq -y postgresql > /dev/null; } \
		|| { echo "the tests need a PostgreSQL server: install it (apt-get install postgresql, brew install postgresql)"; exit 1; }

browser: .venv/dev .venv/axe chromium

chromium:
	$(call needs,the web UI tests,$(CHROMIUM))

pictures: browser  ## retake the web UI screenshots for the guide
	$(BIN)/python -m tests.service.browser.pictures

uplot:  ## copy the chart library, unmodified, from npm into the web UI's static files
	cd src/tessera/service/pages/static && npm pack --silent uplot@$(UPLOT_VERSION) > /dev/null \
		&& tar -xzf uplot-*.tgz --strip-components 2 package/dist/uPlot.iife.min.js package/dist/uPlot.min.css \
		&& tar -xzOf uplot-*.tgz package/LICENSE > uPlot.LICENSE.txt && rm uplot-*.tgz

typescript: .venv/dev .venv/typescript

agent-programs: .venv/agents/installed

cloudflare: .venv/cloudflare/installed

forges: .venv/gitea/$(GITEA_VERSION) .venv/github/$(GITHUB_API_VERSION)

check: lint test-conventions  ## lint, and test the docs and source conventions

test-conventions: .venv/dev
	$(BIN)/python -m pytest $(CHECKED) -p no:schemathesis

lint: .venv/dev  ## check formatting, lint rules, types and import layers
	$(BIN)/ruff format --check --quiet .
	$(BIN)/ruff check --quiet .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-cache > .venv/imports.txt || (cat .venv/imports.txt; exit 1)

format: .venv/dev  ## format the code
	$(BIN)/ruff format --quiet .
	$(BIN)/ruff check --fix --quiet .

docs: .venv/dev  ## regenerate the reference pages and generated source
	$(BIN)/python -m docs.public_models
	$(BIN)/python -m docs.asynchronous
	$(BIN)/python -m docs.generate

site: .venv/docs .venv/mermaid/$(MERMAID_VERSION)  ## build the documentation site in build/site
	$(BIN)/python -m docs.website

suite: .venv/dev $(if $(filter edge d1 http-d1,$(BACKEND)),cloudflare)  ## the conformance suite, on BACKEND=store, http, edge, postgres, http-postgres, d1, http-d1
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

bench: .venv/dev  ## measure the queue operations in docs/performance.md; the bench-* targets measure the rest
	$(BIN)/python -m benchmarks.startup
	$(BIN)/python -m benchmarks.queue
	$(BIN)/python -m benchmarks.scale
	$(BIN)/python -m benchmarks.limits
	$(BIN)/python -m benchmarks.stalls
	$(BIN)/python -m benchmarks.schedules

bench-service: .venv/dev  ## measure the HTTP service
	$(call needs,the benchmarks,wrk)
	$(BIN)/python -m benchmarks.http
	$(BIN)/python -m benchmarks.repeated_heads
	$(BIN)/python -m benchmarks.admission
	$(BIN)/python -m benchmarks.many_queues

bench-data: .venv/dev  ## measure records, blobs, search, lite claims and large task files
	$(BIN)/python -m benchmarks.store
	$(BIN)/python -m benchmarks.blobs
	$(BIN)/python -m benchmarks.recall
	$(BIN)/python -m benchmarks.lite
	$(BIN)/python -m benchmarks.plans
	$(BIN)/python -m benchmarks.enqueue_files

bench-swarm: .venv/dev tmux agent-programs  ## measure the merge queue, the sandbox, idle agents, wakes and messages
	$(BIN)/python -m benchmarks.merge_queue
	$(BIN)/python -m benchmarks.sandbox
	$(BIN)/python -m benchmarks.idle_swarm
	$(BIN)/python -m benchmarks.wake
	$(BIN)/python -m benchmarks.messages .

bench-peers: .venv/bench .venv/peers/installed postgres  ## compare Tessera's worker with five other queues; PEERS="--help" lists the options
	$(call needs,the benchmarks,redis-server)
	$(BIN)/python -m benchmarks.peers $(PEERS)

bench-pages: .venv/dev  ## time every page of the web UI with a million finished tasks
	$(BIN)/python -m benchmarks.pages

bench-durable: .venv/bench  ## compare durable steps and typed tasks with DBOS, and measure a long conversation
	$(BIN)/python -m benchmarks.durable
	$(BIN)/python -m benchmarks.conversation

bench-postgres: .venv/dev postgres  ## compare Tessera with bare SQL on PostgreSQL
	$(BIN)/python -m benchmarks.postgres

soak: test-tools  ## the long tests outside the parts that `make soak-PART` runs; tests/README.md lists those
	$(LONG_PYTEST) $(filter-out $(call files_of,$(SOAK_PARTS)) tests/system/chaos/%,$(HAS_LONG_FORM)) \
		--numprocesses $(PROCESSES) --dist loadfile

# These parts are mostly the seeds of a few tests, so the processes share files.
$(addprefix soak-,api crash forges kills landing machines powercut replay): soak-%: test-tools
	$(LONG_PYTEST) $(call files_of,$*) --numprocesses $(PROCESSES) --dist load

$(addprefix soak-,agents model races sizes): soak-%: test-tools
	$(LONG_PYTEST) $(call files_of,$*) --numprocesses $(PROCESSES) --dist loadfile

soak-swarm: test-tools
	$(LONG_PYTEST) $(filter-out $(call files_of,kills landing machines),$(call files_of,swarm)) --numprocesses $(PROCESSES) --dist loadfile

soak-year: .venv/dev
	$(LONG_PYTEST) $(SOAK.year) --capture=no

chaos: .venv/dev  ## kill and freeze nodes, workers and the database under load, on BACKEND=store or postgres
	TESSERA_LONG=1 TESSERA_CHAOS_SEED=$(or $(SEED),$(shell date +%s)) $(BIN)/python -m pytest tests/system/chaos -k $(BACKEND) -vv \
		--numprocesses 2 --dist loadfile

release: .venv/dev  ## build HEAD into dist/ and test it as installed; URL=https://… is the repository's web address
	$(BIN)/python -m release.build --url '$(URL)'
	$(BIN)/python -m pytest release -p no:schemathesis --numprocesses $(PROCESSES) --exitfirst
	rm -rf dist && mv build/release dist && ls dist/*

clean:  ## remove installed and generated files
	rm -rf .venv demo build dist .pytest_cache .mypy_cache .ruff_cache .hypothesis

$(BIN)/uv:
	test -x $(BIN)/python || $(PYTHON) -m venv .venv
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt uv

.venv/base: pyproject.toml constraints.txt | $(BIN)/uv
	$(call install,.,--compile-bytecode)
	touch $@

.venv/axe: Makefile
	@command -v npm > /dev/null || { echo "the web UI tests need npm, for axe-core: install node"; exit 1; }
	npm install --silent --no-fund --no-audit --prefix $@ axe-core@4.14.1
	touch $@

.venv/mermaid/$(MERMAID_VERSION): | $(BIN)/uv
	@command -v npm > /dev/null || { echo "the documentation site needs npm, for Mermaid: install node"; exit 1; }
	rm -rf $(@D) && mkdir -p $(@D)
	cd $(@D) && npm pack --silent @mermaid-js/tiny@$(MERMAID_VERSION) > /dev/null \
		&& tar -xzf *.tgz --strip-components 1 && rm *.tgz
	touch $@

.venv/typescript: examples/typescript/package.json examples/typescript/package-lock.json
	@command -v npm > /dev/null || { echo "the tests of the TypeScript client need npm: install node 20 or newer"; exit 1; }
	mkdir -p $@ && cp $^ $@
	npm ci --silent --no-fund --no-audit --prefix $@
	touch $@

.venv/mcp: interop/mcp/package.json
	@command -v npm > /dev/null || { echo "the MCP suite needs npm: install node"; exit 1; }
	mkdir -p $@ && cp $^ $@
	npm install --silent --no-fund --no-audit --no-package-lock --prefix $@
	touch $@

# The adapters of Claude Code and Codex are installed as users get them, while npm installs the programs.
.venv/agents/installed: tests/system/agents/package.json $(wildcard src/tessera/agent_programs/*.py) src/tessera/swarm/runners/npm_packages.py | .venv/dev
	@command -v npm > /dev/null || { echo "the tests with agent programs need npm: install node 20 or newer"; exit 1; }
	mkdir -p $(@D) && cp $< $(@D)
	XDG_DATA_HOME=$(CURDIR)/$(@D)/data $(BIN)/python -m tests.system.agents.adapters & adapters=$$!; \
		npm install --silent --no-fund --no-audit --no-package-lock --prefix $(@D) && wait $$adapters
	@for program in claude codex opencode; do $(@D)/node_modules/.bin/$$program --version > /dev/null \
		|| { echo "$$program does not run here: the version in $< may have no build for $$(uname -sm)"; exit 1; }; done
	touch $@

.venv/cloudflare/installed: tests/system/cloudflare/package.json
	@command -v npm > /dev/null || { echo "the tests of the Cloudflare Workers need npm: install node"; exit 1; }
	mkdir -p $(@D) && cp $^ $(@D)
	npm install --silent --no-fund --no-audit --no-package-lock --prefix $(@D)
	touch $@

.venv/gitea/$(GITEA_VERSION): | $(BIN)/uv
	@command -v micromamba > /dev/null || { echo "the forge tests need micromamba, for Gitea: install it (brew install micromamba, or see https://mamba.readthedocs.io)"; exit 1; }
	rm -rf $(@D)
	micromamba create --quiet --yes --no-deps --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge gitea=$(GITEA_VERSION)
	touch $@

# The whole package unpacks to 400 MB.
.venv/github/$(GITHUB_API_VERSION): | $(BIN)/uv
	@command -v npm > /dev/null || { echo "the forge tests need npm, for GitHub's OpenAPI description: install node"; exit 1; }
	rm -rf $(@D) && mkdir -p $(@D)
	cd $(@D) && npm pack --silent @octokit/openapi@$(GITHUB_API_VERSION) > /dev/null \
		&& tar -xzf *.tgz --strip-components 2 package/generated/api.github.com.json && rm *.tgz
	touch $@

.venv/peers/installed: benchmarks/peers/package.json
	@command -v npm > /dev/null || { echo "the benchmarks need npm, for BullMQ: install node"; exit 1; }
	mkdir -p $(@D) && cp $^ $(@D)
	npm install --silent --no-fund --no-audit --no-package-lock --prefix $(@D)
	touch $@

.venv/docs: pyproject.toml constraints.txt | $(BIN)/uv
	$(call install,.[docs])
	touch $@

.venv/bench: .venv/dev
	$(call install,.[bench])
	touch $@

# Only Tessera's own dependencies are compiled in advance. Most files of the others are never imported.
.venv/dev: .venv/base
	$(call install,.[dev$(COMMA)docs])
	touch .venv/docs $@
