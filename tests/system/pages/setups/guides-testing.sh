file_from tutorials/durable.md reviews.py
export PYTEST_DISABLE_PLUGIN_AUTOLOAD=1
