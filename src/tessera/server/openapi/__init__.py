"""The OpenAPI 3.1 document, generated from Tessera's operations, models and error classes.

`operation_errors.py` lists the errors that each operation can raise. `make generate` writes it.
"""
