"""The OpenAPI 3.1 document, generated from Tessera's operations, models and error classes.

`operation_errors.py` lists the errors that each operation can raise. To regenerate that file, run `python -m
tests.service.openapi.error_scan`.
"""
