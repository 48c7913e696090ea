file_from guides/service.md site_with_queue.py
export TESSERA_LOG_REQUESTS=errors
