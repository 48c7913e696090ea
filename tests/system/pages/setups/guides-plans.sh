. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent ""
tessera init --agent claude > /dev/null 2>&1
