. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent ""
# `init` recognizes this host by its name, and does not connect to it.
git remote add origin https://github.com/example/shop.git
export GH_TOKEN=placeholder
