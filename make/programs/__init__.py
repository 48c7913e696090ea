"""Installs programs into .venv without root: `python -m make.programs NAME...`."""
