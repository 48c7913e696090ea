. "$CHECKOUT/tests/system/pages/setups/second-terminal.sh"
cp "$CHECKOUT/deploy/rotate_key.py" .
