"""Give the machine the name that the manual shows. Its length affects how output wraps."""

import socket

socket.gethostname = lambda: "laptop"
