file_from guides/frameworks.md support.py
