# The quick start's first terminal, without an account.
repository
echo "RATE = 0.2" > tax.py
git add tax.py
git commit --quiet --message "Add the tax rate"
printed() { sed -n "s/^    \($1[^#]*\).*/\1/p" "$CHECKOUT/README.md"; }
$(printed "tessera queues define")
$(printed "tessera work") > ~/worker.log 2>&1 &
