"""A loopback server for the OpenAI, Anthropic and Gemini APIs. The path is /CALLER/SCENARIO/API_PATH."""

import json
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PERSON = '{"name": "Example", "born": "2000-01-02"}'
ARGUMENTS = {"zone": "CET", "city": "Oslo"}
STATUSES = {"invalid": 400, "limited": 429, "no_quota": 429}


def chat(scenario):
    message = {"role": "assistant", "content": PERSON}
    if scenario == "tools":
        function = {"name": "weather", "arguments": json.dumps(ARGUMENTS)}
        message = {
            "role": "assistant",
            "tool_calls": [{"id": "c1", "type": "function", "function": function}],
        }
    choice = dict(index=0, message=message, finish_reason="eos" if scenario == "unknown" else "stop")
    usage = dict(prompt_tokens=11, completion_tokens=7, total_tokens=18)
    body = dict(id="r1", object="chat.completion", created=1, model="gpt-4o", choices=[choice], usage=usage)
    return body | (dict(service_tier="on_demand", x_groq={"id": "g"}) if scenario == "unknown" else {})


def responses(scenario):
    content = [dict(type="output_text", text=PERSON, annotations=[])]
    item = dict(type="message", id="m1", role="assistant", status="completed", content=content)
    if scenario == "tools":
        item = dict(type="function_call", call_id="c1", name="weather", arguments=json.dumps(ARGUMENTS))
    output = [dict(type="musing" if scenario == "unknown" else "reasoning", id="t1", summary=[]), item]
    usage = dict(input_tokens=11, output_tokens=7, total_tokens=18)
    return dict(id="r1", object="response", created_at=1, model="gpt-4o", output=output, usage=usage)


def messages(scenario):
    tool = dict(type="tool_use", id="c1", name="weather", input=ARGUMENTS)
    content = [dict(type="text", text=PERSON), *([tool] if scenario == "tools" else [])]
    usage = dict(input_tokens=8, cache_read_input_tokens=3, output_tokens=7)
    body = dict(id="r1", type="message", role="assistant", model="claude", content=content, usage=usage)
    return body | {"stop_reason": "tired" if scenario == "unknown" else "end_turn"}


def gemini(scenario):
    tool = dict(functionCall=dict(name="weather", args=ARGUMENTS), thoughtSignature="_-8=")
    content = dict(role="model", parts=[tool if scenario == "tools" else {"text": PERSON}])
    candidate = dict(content=content, finishReason="TIRED" if scenario == "unknown" else "STOP")
    usage = dict(promptTokenCount=11, candidatesTokenCount=5, thoughtsTokenCount=2, totalTokenCount=18)
    return dict(candidates=[candidate], usageMetadata=usage, modelVersion="gemini")


def error(api, scenario):
    message = "You exceeded your current quota, please check your plan and billing details."
    if api is gemini:
        message += f"\n* Quota exceeded for metric: requests, limit: {0 if scenario == 'no_quota' else 10}"
        details = [{"@type": "type.googleapis.com/google.rpc.RetryInfo", "retryDelay": "17s"}]
        if scenario == "invalid":
            return dict(code=400, message="Refused.", status="INVALID_ARGUMENT")
        return dict(code=429, message=message, status="RESOURCE_EXHAUSTED", details=details)
    if scenario == "no_quota":
        return dict(message=message, type="insufficient_quota", code="insufficient_quota")
    return dict(
        message="Refused.", type="rate_limit_error" if scenario == "limited" else "invalid_request_error"
    )


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        _, caller, scenario, *_, last = self.path.partition("?")[0].split("/")
        self.server.requests[caller, scenario].append(self.rfile.read(int(self.headers["Content-Length"])))
        api = {"completions": chat, "responses": responses, "messages": messages}.get(last, gemini)
        body = json.dumps({"error": error(api, scenario)} if scenario in STATUSES else api(scenario)).encode()
        headers = {"Content-Type": "application/json", "Content-Length": len(body), "X-Should-Retry": "false"}
        headers |= {"X-Request-Id": "q1", "Request-Id": "q1"} | ({} if api is gemini else {"Retry-After": 17})
        self.send_response_only(STATUSES.get(scenario, 200))
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests = defaultdict(list)
        self.url = f"http://127.0.0.1:{self.server_port}"
