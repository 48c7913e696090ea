"""What `@app.task` and `context.options` declare, and how a call is checked against it."""
