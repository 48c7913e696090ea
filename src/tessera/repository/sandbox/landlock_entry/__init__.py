"""The program that applies Landlock and then starts a command.

It runs before every confined command, so it imports only fast modules of the standard library. Its own
imports are relative, because importing the package `tessera` would be slow.
"""
