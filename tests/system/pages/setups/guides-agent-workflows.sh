. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent "write exports.py PAGE_SIZE = 1000"
tessera init --agent claude --count 1 > /dev/null 2>&1
