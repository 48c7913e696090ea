# Installs what the other targets need. A file in .venv records that an installation has finished.

# Prefer the system's Python if it is new enough. It is an optimized build, unlike pyenv's default.
PYTHON ?= $(shell /usr/bin/python3 -c 'import ensurepip, tomllib; print("/usr/bin/python3")' 2> /dev/null || echo python3)
GITEA_VERSION := 1.25.5
# The chart library that the web UI serves. After changing the version, run `make uplot`.
UPLOT_VERSION := 1.6.32
# The diagram library that the documentation site serves.
MERMAID_VERSION := 12.4.0
# Of the npm package @octokit/openapi, which has GitHub's OpenAPI description.
GITHUB_API_VERSION := 24.0.0
SANDBOX_RUNTIME_VERSION := $(shell awk -F '"' '/^VERSION/ { print $$2 }' src/tessera/swarm/sandbox/runtime/library.py)

REQUIRE := @make/require.sh
COMMA := ,
# $(call install,REQUIREMENT,UV_OPTIONS): uv takes a fifth of pip's time, but does not read pip.conf, so pip is the fallback.
install = $(BIN)/uv pip install --quiet --python $(BIN)/python $(2) -c constraints.txt -e '$(1)' \
	|| $(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt -e '$(1)'

##@ Tools

test-tools: system-programs .venv/axe .venv/mermaid/$(MERMAID_VERSION) typescript agent-programs cloudflare forges pgbouncer  ## install everything that the tests use

system-programs:
	$(REQUIRE) git git-crypt git-lfs ssh-keygen tmux vim nano less cargo cmake bwrap lsof chromium postgresql node npm micromamba

tmux:
	$(REQUIRE) tmux vim nano less

postgres:
	$(REQUIRE) postgresql

pgbouncer: .venv/pgbouncer/installed

chromium:
	$(REQUIRE) chromium

browser: .venv/dev .venv/axe chromium

typescript: .venv/dev .venv/typescript

agent-programs: .venv/agents/installed sandbox-runtime

sandbox-runtime: .venv/sandbox-runtime/$(SANDBOX_RUNTIME_VERSION)

cloudflare: .venv/cloudflare/installed

forges: .venv/gitea/$(GITEA_VERSION) .venv/github/$(GITHUB_API_VERSION)

uplot:  ## copy the chart library, unmodified, from npm into the web UI's static files
	cd src/tessera/service/pages/static && npm pack --silent uplot@$(UPLOT_VERSION) > /dev/null \
		&& tar -xzf uplot-*.tgz --strip-components 2 package/dist/uPlot.iife.min.js package/dist/uPlot.min.css \
		&& tar -xzOf uplot-*.tgz package/LICENSE > uPlot.LICENSE.txt && rm uplot-*.tgz

# Python packages

$(BIN)/uv:
	test -x $(BIN)/python || $(PYTHON) -m venv .venv
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt uv

.venv/base: pyproject.toml constraints.txt | $(BIN)/uv
	$(call install,.,--compile-bytecode)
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

# Packages from npm, conda-forge and Debian

.venv/pgbouncer/installed: | $(BIN)/uv postgres
	mkdir -p $(@D)
	command -v pgbouncer > /dev/null || make/unpack.sh pgbouncer $(@D)
	touch $@

.venv/axe: make/tools.mk
	$(REQUIRE) npm
	npm install --silent --no-fund --no-audit --prefix $@ axe-core@4.14.1
	touch $@

.venv/mermaid/$(MERMAID_VERSION): | $(BIN)/uv
	$(REQUIRE) npm
	rm -rf $(@D) && mkdir -p $(@D)
	cd $(@D) && npm pack --silent @mermaid-js/tiny@$(MERMAID_VERSION) > /dev/null \
		&& tar -xzf *.tgz --strip-components 1 && rm *.tgz
	touch $@

.venv/typescript: examples/typescript/package.json examples/typescript/package-lock.json
	$(REQUIRE) npm
	mkdir -p $@ && cp $^ $@
	npm ci --silent --no-fund --no-audit --prefix $@
	touch $@

.venv/mcp: interop/mcp/package.json
	$(REQUIRE) npm
	mkdir -p $@ && cp $^ $@
	npm install --silent --no-fund --no-audit --no-package-lock --prefix $@
	touch $@

# The adapters of Claude Code and Codex are installed as users get them, while npm installs the programs.
.venv/agents/installed: tests/system/agents/package.json $(wildcard src/tessera/agent_programs/*.py) src/tessera/swarm/runners/npm_packages.py | .venv/dev
	$(REQUIRE) npm
	mkdir -p $(@D) && cp $< $(@D)
	XDG_DATA_HOME=$(CURDIR)/$(@D)/data $(BIN)/python -m tests.system.agents.adapters & adapters=$$!; \
		npm install --silent --no-fund --no-audit --no-package-lock --prefix $(@D) && wait $$adapters
	@for program in claude codex opencode; do $(@D)/node_modules/.bin/$$program --version > /dev/null \
		|| { echo "$$program does not run here: the version in $< may have no build for $$(uname -sm)"; exit 1; }; done
	touch $@

.venv/sandbox-runtime/$(SANDBOX_RUNTIME_VERSION): | $(BIN)/uv
	$(REQUIRE) npm
	rm -rf $(@D)
	npm install --silent --no-fund --no-audit --prefix $(@D) @anthropic-ai/sandbox-runtime@$(@F)
	touch $@

.venv/cloudflare/installed: tests/system/cloudflare/package.json
	$(REQUIRE) npm
	mkdir -p $(@D) && cp $^ $(@D)
	npm install --silent --no-fund --no-audit --no-package-lock --prefix $(@D)
	touch $@

.venv/gitea/$(GITEA_VERSION): | $(BIN)/uv
	$(REQUIRE) micromamba
	rm -rf $(@D)
	micromamba create --quiet --yes --no-deps --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge gitea=$(GITEA_VERSION)
	touch $@

# The whole package unpacks to 400 MB.
.venv/github/$(GITHUB_API_VERSION): | $(BIN)/uv
	$(REQUIRE) npm
	rm -rf $(@D) && mkdir -p $(@D)
	cd $(@D) && npm pack --silent @octokit/openapi@$(GITHUB_API_VERSION) > /dev/null \
		&& tar -xzf *.tgz --strip-components 2 package/generated/api.github.com.json && rm *.tgz
	touch $@

.venv/peers/installed: benchmarks/peers/package.json
	$(REQUIRE) npm
	mkdir -p $(@D) && cp $^ $(@D)
	npm install --silent --no-fund --no-audit --no-package-lock --prefix $(@D)
	touch $@

.PHONY: test-tools system-programs tmux postgres pgbouncer chromium browser typescript agent-programs cloudflare forges sandbox-runtime uplot
