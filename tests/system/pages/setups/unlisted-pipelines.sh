file_from tutorials/durable.md reviews.py
