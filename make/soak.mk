# The long forms of the tests, which TESSERA_LONG=1 selects.

# The tests that `make soak-PART` runs in their long form. Each part takes less than 20 minutes on two cores.
SOAK.agents := tests/system/agents/% tests/wake/%
SOAK.api := tests/server/openapi/%
SOAK.caches := tests/landing/caches/%
SOAK.checkout := tests/repository/test_checkout_histories.py
SOAK.crash := tests/system/crash/test_crash.py
SOAK.forges := tests/system/forges/%
SOAK.histories := tests/landing/test_forge_histories.py
SOAK.kills := tests/team/supervisor/test_kills.py
SOAK.landing := tests/landing/test_merge_queue.py tests/landing/test_pull_requests.py
SOAK.machines := tests/landing/test_machines.py
SOAK.model := tests/system/model/%
SOAK.powercut := tests/system/powercut/% tests/messages/% tests/system/crash/test_postgres.py
SOAK.production := tests/system/production/%
SOAK.races := tests/system/race/% tests/system/cases/%
SOAK.replay := tests/system/durable/differential/%
SOAK.simulation := tests/system/simulation/%
SOAK.sizes := tests/system/sizes/% tests/system/durable/test_%
SOAK.coding := $(addprefix tests/,landing/% plans/% repository/% team/%)
SOAK.changes := tests/team/lead/test_agreement_histories.py
SOAK.teams := tests/team/lead/test_team_histories.py tests/team/lead/test_change_histories.py
SOAK.workflows := tests/system/agents/test_workflows.py
SOAK.year := tests/maintenance/test_year.py
SOAK_PARTS := agents api caches changes checkout coding crash forges histories kills landing machines model powercut production races replay simulation sizes teams workflows year
# The files that have a long form: by their own code, through Hypothesis, or through their directory's helpers.
HAS_LONG_FORM = $(sort $(shell grep -rlE --include 'test_*.py' 'TESSERA_LONG|long_runs|@given' tests) \
	$(foreach suite,cases durable model race sizes,$(wildcard tests/system/$(suite)/test_*.py)))
# $(call files_of,PARTS): the files with a long form that belong to these parts.
files_of = $(filter $(foreach part,$(1),$(SOAK.$(part))),$(HAS_LONG_FORM))
.PHONY: $(addprefix soak-,$(SOAK_PARTS))
LONG_PYTEST := TESSERA_LONG=1 $(BIN)/python -m pytest -o tmp_path_retention_policy=failed

##@ Long runs

soak: test-tools  ## the long tests outside the parts that `make soak-PART` runs; tests/README.md lists those
	$(LONG_PYTEST) $(filter-out $(call files_of,$(SOAK_PARTS)) tests/system/chaos/%,$(HAS_LONG_FORM)) \
		--numprocesses $(PROCESSES) --dist loadfile

# These parts are mostly the seeds of a few tests, so the processes share files.
$(addprefix soak-,api caches changes checkout crash forges histories kills landing machines powercut production replay simulation teams): soak-%: test-tools
	$(LONG_PYTEST) $(call files_of,$*) --numprocesses $(PROCESSES) --dist load

$(addprefix soak-,model races sizes workflows): soak-%: test-tools
	$(LONG_PYTEST) $(call files_of,$*) --numprocesses $(PROCESSES) --dist loadfile

soak-agents: test-tools
	$(LONG_PYTEST) $(filter-out $(SOAK.workflows),$(call files_of,agents)) --numprocesses $(PROCESSES) --dist loadfile

soak-coding: test-tools
	$(LONG_PYTEST) $(filter-out $(call files_of,caches changes checkout histories kills landing machines teams),$(call files_of,coding)) --numprocesses $(PROCESSES) --dist loadfile

soak-year: .venv/dev
	$(LONG_PYTEST) $(SOAK.year) --capture=no

chaos: .venv/dev  ## kill and freeze nodes, workers and the database under load, on BACKEND=store or postgres
	TESSERA_LONG=1 TESSERA_CHAOS_SEED=$(or $(SEED),$(shell date +%s)) $(BIN)/python -m pytest tests/system/chaos -k $(BACKEND) -vv \
		--numprocesses 2 --dist loadfile

.PHONY: soak soak-coding soak-year chaos
