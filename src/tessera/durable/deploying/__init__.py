"""Connect an app to its store, apply its declarations there, and check new code before a deployment."""
