"""One reader for each plan format. A reader reports what a file says, and knows nothing about stores."""
