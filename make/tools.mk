# Installs what the other targets need into .venv, without root. A file there records that an installation has finished.

# The Python from which .venv is created. Default: the first suitable one.
PYTHON ?=
FIND_PYTHON := sh make/find_python.sh
AXE_VERSION := 4.14.1
# The chart library that the web UI serves. After changing the version, run `make uplot`.
UPLOT_VERSION := 1.6.32
# The diagram library that the documentation site serves.
MERMAID_VERSION := 12.4.0
# Of the npm package @octokit/openapi, which has GitHub's OpenAPI description.
GITHUB_API_VERSION := 24.0.0
# The programs in make/programs/catalog.py that the tests use. Each is also a target.
TOOLCHAINS := cc ccache cmake go jdk gradle maven maven-repository meson nextest ninja php ruby rust sccache
PROGRAMS := $(TOOLCHAINS) node chromium pgbouncer postgres gitea actionlint bubblewrap caddy curl docker-compose git-lfs jq less lsof nano oldest-git openssh procps prometheus tmux

export PATH := $(CURDIR)/.venv/programs:$(PATH)
NPM := npm --loglevel=error --no-fund --no-audit --no-update-notifier
PIP_INSTALL = "$$($(FIND_PYTHON) '$(PYTHON)')" make/run_pip.py install --quiet --disable-pip-version-check -c constraints.txt
# $(call install,REQUIREMENT,UV_OPTIONS): uv takes a fifth of pip's time, but does not read pip.conf, so pip is the fallback.
install = @echo "Installing Python packages: $(@F)"; $(BIN)/uv pip install --quiet --python $(BIN)/python $(2) -c constraints.txt $(1) || $(PIP_INSTALL) $(1)

##@ Tools

JOBS := agents durable packaging service store team
JOB_TOOLS := $(addprefix tools-,$(JOBS))

test-tools: $(JOB_TOOLS)  ## install everything that the tests use; `make tools-JOB` installs what one job uses

$(JOB_TOOLS): tools-%: .venv/test-%
tools-agents: agent-programs less nano openssh postgres procps tmux
tools-durable: browser cloudflare pgbouncer .venv/newest/installed
tools-packaging: actionlint browser bubblewrap caddy cloudflare curl docker-compose jq postgres procps prometheus typescript .venv/mermaid/$(MERMAID_VERSION)
tools-service: browser cloudflare curl jq postgres
tools-store: cloudflare pgbouncer
tools-team: agent-programs cloudflare curl forges git-lfs lsof oldest-git openssh package-managers postgres procps test-runners tmux $(TOOLCHAINS)

# The only thing that the tests need and cannot install.
user-namespaces:
	@unshare --map-root-user --net --pid --fork --mount-proc true || { \
		echo 'These tests need Linux with unprivileged user namespaces. `make test` does not.'; \
		echo 'To enable them, see "What you need" in CONTRIBUTING.md.'; exit 1; } >&2

browser: .venv/axe/$(AXE_VERSION) chromium

typescript: .venv/typescript/installed

agent-programs: .venv/agents/installed .venv/opencode2/installed .venv/adapters/installed sandbox-runtime

sandbox-runtime: .venv/sandbox-runtime/installed bubblewrap

package-managers: .venv/package-managers/installed

test-runners: .venv/test-runners/installed

cloudflare: .venv/cloudflare/installed

forges: gitea .venv/github/$(GITHUB_API_VERSION)

# With the packages' URLs in a lock file, npm skips their metadata. It still uses a configured mirror.
lock-tools: node  ## regenerate the lock files of conda-forge and npm packages
	$(BIN)/python -m make.programs.conda
	for manifest in $$(git ls-files '*/package.json'); do (cd $$(dirname $$manifest) && rm -f package-lock.json \
		&& $(NPM) install --package-lock-only --registry=https://registry.npmjs.org --no-omit-lockfile-registry-resolved) || exit; done

uplot: node  ## copy the chart library, unmodified, from npm into the web UI's static files
	cd src/tessera/server/pages/static && npm pack --silent uplot@$(UPLOT_VERSION) > /dev/null \
		&& tar -xzf uplot-*.tgz --strip-components 2 package/dist/uPlot.iife.min.js package/dist/uPlot.min.css \
		&& tar -xzOf uplot-*.tgz package/LICENSE > uPlot.LICENSE.txt && rm uplot-*.tgz

# Python packages

$(BIN)/uv:
	@python=$$($(FIND_PYTHON) '$(PYTHON)') && if ! $(FIND_PYTHON) $(BIN)/python > /dev/null 2>&1; then \
		echo "Creating .venv with $$python" && "$$python" -m venv --clear --without-pip .venv; fi
	@$(PIP_INSTALL) uv

.venv/base: pyproject.toml constraints.txt | $(BIN)/uv
	$(call install,-e .,--compile-bytecode)
	@touch $@

.venv/docs: pyproject.toml constraints.txt | $(BIN)/uv
	$(call install,-e '.[docs]')
	@touch $@

.venv/bench: .venv/dev
	$(call install,-e '.[bench]')
	@touch $@

# Only Tessera's own dependencies are compiled in advance. Most files of the others are never imported.
.venv/dev .venv/test $(addprefix .venv/test-,$(JOBS)): .venv/base
	$(call install,-e '.[$(@F)]')
	@touch $@

# A second environment on the newest supported Python, with only what the replay tests import.
.venv/newest/installed: pyproject.toml constraints.txt make/tools.mk make/programs/catalog.py $(wildcard make/programs/*.lock) | newest-python .venv/base
	$(BIN)/uv venv --quiet --clear --python .venv/newest-python/bin/python $(@D)
	$(BIN)/uv pip install --quiet --python $(@D) --only-binary :all: --no-binary tessera-swarm -c constraints.txt \
		-e '.[postgres]' hypothesis pytest pytest-timeout sqlalchemy
	@touch $@

# Programs from conda-forge and Debian

.venv/rattler: constraints.txt | $(BIN)/uv
	$(call install,py-rattler)
	@touch $@

$(PROGRAMS) newest-python redis wrk: .venv/rattler
	@$(BIN)/python -m make.programs $@

pgbouncer: postgres
gradle maven: jdk
rust: cc

suite chaos: $(if $(findstring postgres,$(BACKEND)),postgres)

# npm packages with dependencies, from their lock files

.venv/adapters/installed: make/npm/adapters/package*.json
.venv/agents/installed: tests/system/agents/package*.json
.venv/cloudflare/installed: tests/system/cloudflare/package*.json
.venv/mcp/installed: interop/mcp/package*.json
.venv/opencode2/installed: make/npm/opencode2/package*.json
.venv/package-managers/installed: make/npm/package-managers/package*.json
.venv/peers/installed: benchmarks/peers/package*.json
.venv/sandbox-runtime/installed: make/npm/sandbox-runtime/package*.json
.venv/test-runners/installed: make/npm/test-runners/package*.json
.venv/typescript/installed: make/npm/typescript/package*.json
# The adapters' optional dependencies are further copies of the agent programs.
.venv/adapters/installed: NPM += --omit=optional

.venv/%/installed: | node
	rm -rf $(@D) && mkdir $(@D) && cp $^ $(@D)
	cd $(@D) && $(NPM) ci > /dev/null
	@touch $@

.venv/mcp: .venv/mcp/installed

# npm packages without dependencies

# $(call unpack,PACKAGE,TAR_ARGUMENTS): the target's file name is the version.
unpack = rm -rf $(@D) && mkdir $(@D) && cd $(@D) && $(NPM) pack $(1)@$(@F) > /dev/null && tar -xzf *.tgz $(2) && rm *.tgz && touch $(@F)

.venv/axe/$(AXE_VERSION): | node
	$(call unpack,axe-core,--strip-components 1 package/axe.min.js)

.venv/mermaid/$(MERMAID_VERSION): | node
	$(call unpack,@mermaid-js/tiny,--strip-components 1)

# The whole package unpacks to 400 MB.
.venv/github/$(GITHUB_API_VERSION): | node
	$(call unpack,@octokit/openapi,--strip-components 2 package/generated/api.github.com.json)

.PHONY: test-tools $(JOB_TOOLS) user-namespaces browser typescript agent-programs sandbox-runtime package-managers cloudflare forges lock-tools uplot $(PROGRAMS) newest-python redis wrk
