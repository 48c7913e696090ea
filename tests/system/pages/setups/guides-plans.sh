. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent "sh mktemp feature-XXXXXX
verdict approve"
team
