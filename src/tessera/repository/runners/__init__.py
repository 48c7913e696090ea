"""What all test runners have in common: the result of a test, report files, and wrappers of programs."""
