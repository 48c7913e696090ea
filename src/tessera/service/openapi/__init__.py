"""The OpenAPI 3.1 document, generated from the operation table, the models and the error classes.

Why: docs/decisions/service.md#openapi-is-generated-from-the-code
"""
