"""Entry point for `python -m tessera`."""

from tessera.cli.main import main

if __name__ == "__main__":
    main(prog_name="tessera")
