. "$CHECKOUT/tests/system/pages/setups/shop.sh"
# The team of the reader's first terminal. Its agent asks a question, and finishes once it has the answer.
cat > swarm.toml <<'END'
[[agents]]
command = "sh agent.sh"

[landing]
check = "make test"
strategy = "squash"
END
cat > agent.sh <<'END'
if grep -q 'ignore them'; then
    echo 'IGNORE_ACCENTS = True' > search.py
else
    echo 'NEED INPUT: Should the search ignore accents?'
fi
END
echo "- [ ] Add a product search id=search" > tasks.md
git add .
git commit --quiet -m "Add a plan"
tessera up tasks.md --drain > ~/up.log 2>&1 &
team=$!
until grep -q 'Waiting for you' ~/up.log 2> /dev/null; do kill -0 $team; sleep 0.2; done

# The reader lets the work land before undoing it.
git() {
    if [ "$1" = revert ]; then wait $team; fi
    command git "$@"
}
