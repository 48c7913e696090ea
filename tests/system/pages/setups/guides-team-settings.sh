. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent "with sonnet report gave_up I could not find the cause.
with opus cost 0.5
with opus sh echo 'ROUNDING = 2' >> tax.py"
sed -i.bak 's/^export /export SCRIPTED_MODELS="sonnet opus" /' ~/agent/claude*
tessera queues define tasks --backoff-base-seconds 0 > /dev/null 2>&1  # only to save time

tessera() {
    if [ "$1" = up ] && ! grep -q '^by_default' swarm.toml; then without_review; fi
    command tessera "$@"
}
