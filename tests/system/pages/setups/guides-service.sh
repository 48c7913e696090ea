. "$CHECKOUT/tests/system/pages/setups/second-terminal.sh"
