"""Run a command against a scripted stand-in for OpenAI's chat completions, so that it needs no account.

    python examples/offline_model.py python pipeline.py
    python examples/offline_model.py bash    # a shell in which to follow the guides

The model repeats the last message. If it is given tools, it first calls each of them, in order.
"""

import json
import os
import re
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from uuid import uuid4

USAGE = {"prompt_tokens": 900, "completion_tokens": 100, "total_tokens": 1000}


def sample(schema: dict[str, Any], text: str) -> str:
    """Fill in the fields of a flat JSON schema with the text, or with its first number."""
    number = int([*re.findall(r"\d+", text), 0][0])
    values = {"string": text, "integer": number, "number": number, "boolean": True, "array": []}
    fields = schema.get("properties", {})
    return json.dumps({name: values.get(field.get("type")) for name, field in fields.items()})


def reply(request: dict[str, Any]) -> dict[str, Any]:
    """Return the model's next message."""
    messages, tools = request["messages"], request.get("tools") or []
    prompt = [str(message["content"]) for message in messages if message["role"] == "user"][-1]
    results = [message["content"] for message in messages if message["role"] == "tool"]
    if len(results) < len(tools):
        tool = tools[len(results)]["function"]
        function = {"name": tool["name"], "arguments": sample(tool["parameters"], prompt)}
        call = {"index": 0, "id": f"call_{len(results)}", "type": "function", "function": function}
        return {"tool_calls": [call]}
    if output := request.get("response_format", {}).get("json_schema"):
        return {"content": sample(output["schema"], prompt)}
    return {"content": results[-1] if results else f"You said: {prompt}"}


class Completions(BaseHTTPRequestHandler):
    """Responds with one JSON document, or with server-sent events if the request asks for a stream."""

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if not self.path.endswith("/chat/completions"):
            self.send_error(404, "The offline model supports only chat completions")
            return
        message, is_stream = {"role": "assistant", **reply(request)}, request.get("stream")
        reason = "tool_calls" if "tool_calls" in message else "stop"
        choice = {"index": 0, "delta" if is_stream else "message": message, "finish_reason": reason}
        kind = "chat.completion.chunk" if is_stream else "chat.completion"
        header = {"id": uuid4().hex, "object": kind, "created": 1, "model": request["model"]}
        body = json.dumps(header | {"choices": [choice], "usage": USAGE})
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream" if is_stream else "application/json")
        self.end_headers()
        self.wfile.write((f"data: {body}\n\ndata: [DONE]\n\n" if is_stream else body).encode())

    def log_message(self, *_: Any) -> None:
        pass


def main(command: list[str]) -> None:
    """Replace this process with the command. A child process serves the model until the command exits."""
    server, parent = ThreadingHTTPServer(("127.0.0.1", 0), Completions), os.getpid()
    server.socket.listen(128)
    if os.fork():
        url = f"http://127.0.0.1:{server.server_port}/v1"
        os.environ.update(OPENAI_API_KEY="unused", OPENAI_BASE_URL=url)
        try:
            os.execvp(command[0], command)
        except OSError as error:
            sys.exit(f"Cannot run {command[0]}: {error.strerror}. Example command: python pipeline.py")
    os.setsid()  # so that running steps can finish after Ctrl-C
    server.timeout = 0.2
    while os.getppid() == parent:
        server.handle_request()
    server.server_close()


if __name__ == "__main__":
    main(sys.argv[1:] or sys.exit(__doc__))
