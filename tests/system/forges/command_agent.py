"""An agent that sends its task id and prompt to a port, and runs the shell command that it gets back.

It then sends the command's output, so that the test knows everything that the agent has seen.
"""

import os
import socket
import subprocess
import sys


def post(path: str, body: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
        head = f"POST /{path} HTTP/1.0\r\nHost: test\r\nContent-Length: {len(body)}\r\n\r\n"
        connection.sendall(head.encode() + body)
        return connection.makefile("rb").read().partition(b"\r\n\r\n")[2]


command = post(f"prompt?task={os.environ['TESSERA_TASK_ID']}", sys.stdin.buffer.read())
done = subprocess.run(command, shell=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
post("output", done.stdout)
sys.stdout.write("Made the change.\n")
sys.exit(done.returncode)
