. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent "write exports.py PAGE_SIZE = 1000"
team
without_review
