"""A chat application with streamed replies, a tool that needs approval, and a budget."""
