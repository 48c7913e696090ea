. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent "sh perl -pi -e s/19/21/ tax.py test_tax.py
say The rate is now 21%."
team
without_review

# Before the review, the reader requires one, adds an item, and starts the team in another terminal.
tessera() {
    if [ "$1" = review ]; then
        scripted_agent "sh echo 'Prices include 21% tax.' >> README.md"
        echo 'person = true' >> swarm.toml
        echo "- [ ] Document the tax rate id=docs" >> tasks.md
        command tessera up tasks.md --drain > ~/up.log 2>&1 &
        until grep -q 'Waiting for you' ~/up.log 2> /dev/null; do kill -0 $!; sleep 0.2; done
        command tessera "$@"
        command tessera down > /dev/null 2>&1
    else
        command tessera "$@"
    fi
}
