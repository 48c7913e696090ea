# Runs before every page. $CHECKOUT is Tessera's repository.
set -euo pipefail
trap 'kill $(jobs -p) 2> /dev/null || true' EXIT
export TERM=xterm PAGER=cat GIT_PAGER=cat TZ=UTC
export USER=you LOGNAME=you PYTHONPATH="$CHECKOUT/tests/system/pages/setups" LC_ALL=C.UTF-8
# Keep away from the developer's own agents and wake service.
export TESSERA_WAKE_FIND=none XDG_RUNTIME_DIR=$HOME
export PYDANTIC_AI_NO_BANNER=1 PYDANTIC_AI_NO_VERSION_CHECK=1  # in a terminal, it would check for updates online
unset COLUMNS LINES

# An HTTP error fails the page.
curl() { command curl --fail-with-body "$@"; }

repository() {
    git init --quiet --initial-branch main .
    git config user.name You
    git config user.email you@example.org
}

# scripted_agent STEPS: stands in for Claude Code. The sandbox hides the checkout, so it is installed elsewhere.
scripted_agent() {
    mkdir -p ~/agent
    export PATH=~/agent:$PATH
    cp "$CHECKOUT/tests/support/team/scripted_agent.py" ~/agent/agent.py
    for name in claude claude-agent-acp; do
        cat > ~/agent/$name <<END
#!/bin/sh
export SCRIPTED_SESSIONS="\${TMPDIR:-$HOME/agent}" SCRIPTED_STEPS="$1"
exec python3 -S "$HOME/agent/agent.py"
END
        chmod +x ~/agent/$name
    done
}

# The tutorial's set-up, after `scripted_agent`.
team() { tessera team claude --yes > /dev/null 2>&1; }

# For a scripted agent that cannot review. This leaves [review] as the last section.
without_review() { printf '\n[review]\nby_default = false\n' >> swarm.toml; }

# file_from PAGE NAME: saves a file that another page shows.
file_from() {
    sed -n "/^# $2\$/,/^\`\`\`\$/p" "$CHECKOUT/docs/$1" | sed '$d' > "$2"
}
