"""Records and files, and the search index (`recall`) that is written with them."""
