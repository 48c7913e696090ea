. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent ""
# The set-up recognizes this host by its name, and does not connect to it.
git remote add origin https://github.com/example/shop.git
export GH_TOKEN=placeholder
team
git clone --quiet --bare . ~/origin
git remote set-url origin ~/origin

# The reader uncomments the page's settings, and agrees to them.
sed -i.bak -E 's/^# (push =|\[forge\.|label =)/\1/' swarm.toml
tessera() { command tessera "$@" --yes; }
