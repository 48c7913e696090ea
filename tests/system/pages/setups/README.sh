# The reader's repository.
repository
echo "RATE = 0.2" > tax.py
git add tax.py
git commit --quiet --message "Add the tax rate"
