ln -s "$CHECKOUT/examples" examples
