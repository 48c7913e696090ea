"""The pages on which people answer questions and review code."""
