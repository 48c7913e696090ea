. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent "write README.md Run the tests with make test."
