"""Read and edit the registry of repositories that the `gita` tool keeps."""
