# A small project with one test, for the pages about coding agents.
repository
printf '# Shop\n' > README.md
printf '__pycache__/\n' > .gitignore
printf 'test:\n\tpython3 -B -m unittest\n' > Makefile
printf 'def tax(price):\n    return price * 19 // 100\n' > tax.py
cat > test_tax.py <<'END'
import unittest

from tax import tax


class TaxTest(unittest.TestCase):
    def test_rate(self):
        assert tax(100) == 19
END
git add .
git commit --quiet -m "Calculate the tax"
