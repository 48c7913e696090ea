# Development commands. Run `make` to list them. Each command installs what it needs into .venv.
#
#   make/tools.mk        installs Python packages and the programs that the tests use
#   make/runner/         runs groups of tests concurrently
#   make/tests.mk        the jobs of `make test-all`, and the conformance suite
#   make/soak.mk         the same tests with more seeds and larger sizes
#   make/benchmarks.mk   the measurements in benchmarks/README.md
.DEFAULT_GOAL := help
BIN := .venv/bin
# Where the released package links to. Default: the remote `origin`, if that is a web URL.
URL :=

include make/tools.mk make/tests.mk make/soak.mk make/benchmarks.mk

##@ Everyday commands

help:  ## list the commands
	@awk -F ':.*## ' '/^##@/ {print "\n" substr($$0, 5)} /^[a-z-]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

demo: .venv/base  ## watch scripted agents work on a scratch repository: about a minute once installed
	$(BIN)/tessera demo

test: .venv/test  ## lint, types and the first tier of tests; needs only Python and git; takes STOP=1 and ONLY=GROUP,GROUP
	@$(RUNNER) test

quick: .venv/test  ## `make test`, for only the packages that you changed
	@$(RUNNER) quick

check: .venv/test  ## lint, check the types for macOS too, and test the docs and source conventions
	@$(RUNNER) test-all --only lint,macos-types,conventions

workflows: actionlint
	actionlint

macos-types: .venv/test
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin

wheels: .venv/wheels  ## check that installing on macOS and Windows needs no compiler

# Installers prefer a newer source release to an older wheel. So first resolve as they do, then require wheels of those versions.
RESOLVE = MACOSX_DEPLOYMENT_TARGET=14.0 UV_HTTP_RETRIES=8 $(BIN)/uv pip compile --quiet --python $(BIN)/python \
	--python-platform $$platform --python-version $$version
.venv/wheels: .venv/test
	for platform in aarch64-apple-darwin x86_64-apple-darwin x86_64-pc-windows-msvc; do for version in 3.11 3.14 3.15; do \
		$(RESOLVE) pyproject.toml --constraints constraints.txt > $@.txt && $(RESOLVE) $@.txt --only-binary :all: > /dev/null \
			|| { echo "Cannot resolve wheels for Python $$version on $$platform"; exit 1; }; \
	done; done
	touch $@

lint: .venv/test  ## check formatting, lint rules, types and import layers
	$(BIN)/ruff format --check --quiet .
	$(BIN)/ruff check --quiet .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-cache > .venv/imports.txt || (cat .venv/imports.txt; exit 1)

format: .venv/test  ## format the code
	$(BIN)/ruff format --quiet .
	$(BIN)/ruff check --fix --quiet .

clean:  ## remove installed and generated files
	rm -rf .venv demo build dist .pytest_cache .mypy_cache .ruff_cache .hypothesis

##@ Documentation and releases

generate: .venv/test  ## update all generated source files and reference pages
	$(BIN)/python -m generators

site: .venv/docs .venv/mermaid/$(MERMAID_VERSION)  ## build the documentation site in build/site
	$(BIN)/python -m docs.website

pictures: .venv/test-service browser  ## retake the web UI screenshots for the guide
	$(BIN)/python -m tests.server.browser.pictures

test-upgrade: .venv/test postgres  ## upgrade fleets of the last release under load, adding a column
	$(BIN)/python -m pytest tests/system/released/rolling -m 'not slow'

release: .venv/dev pgbouncer test-upgrade test-slow  ## run the slow tests, build HEAD into dist/ and test it as installed; URL=https://… is the repository's web address
	$(BIN)/python -m release.build --url '$(URL)'
	$(BIN)/python -m pytest release -p no:schemathesis --numprocesses $(PROCESSES) --exitfirst
	rm -rf dist && mv build/release dist && ls dist/*

.PHONY: help demo quick test test-upgrade check workflows macos-types wheels lint format clean generate site pictures release
