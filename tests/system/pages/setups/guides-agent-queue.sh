. "$CHECKOUT/tests/system/pages/setups/shop.sh"
scripted_agent ""
team
