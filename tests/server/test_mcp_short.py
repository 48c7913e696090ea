"""The compact tools at `/mcp/short`, tested with the official client."""

from __future__ import annotations

import json
from typing import Any

import pytest
from mcp import Client

from tests.server.running import RunningService, serving
from tests.server.tools import MODES, of, talk

TOKEN_BYTES = 4
SHOWN_CHARS = 10 << 10  # the smallest limit that any agent program puts on a tool result


class Tools:
    """One client's tools."""

    def __init__(self, service: RunningService, mode: str = MODES[0]) -> None:
        self._service = service
        self._mode = mode

    def __call__(self, tool: str, **given: Any) -> Any:
        """Call a tool and return its value, checking that the result does not duplicate it."""
        result = self.result(tool, **given)
        assert not result.is_error, result.content
        assert result.content == []
        return result.structured_content

    def result(self, tool: str, **given: Any) -> Any:
        """Call a tool and return the full result."""
        return talk(
            self._service, lambda client: client.call_tool(tool, given), self._mode, path="/mcp/short"
        )


@pytest.fixture
def tools(service: RunningService) -> Tools:
    """Provide the tools of the shared service."""
    return Tools(service)


def token_count(document: Any) -> int:
    """Estimate the number of tokens in a document."""
    return len(json.dumps(document, separators=(",", ":"), ensure_ascii=False).encode()) // TOKEN_BYTES


def listed(service: RunningService) -> list[dict[str, Any]]:
    """Return the tool list in its wire format."""
    message = {"jsonrpc": "2.0", "id": 1, "method": "tools/list"}
    found: list[dict[str, Any]] = service.post("/mcp/short", message).json["result"]["tools"]
    return found


def test_the_tool_list_fits_its_token_budget(service: RunningService) -> None:
    """All tools and output schemas take under 2,500 tokens, with room for one more tool."""
    tools = listed(service)
    assert token_count(tools) < 2_500 - 200
    texts = [tool["name"] for tool in tools if "outputSchema" not in tool]
    assert texts == ["read", "note", "answer", "overview"]


@pytest.mark.costly
@pytest.mark.parametrize("mode", MODES)
def test_results_have_no_redundant_fields(service: RunningService, mode: str) -> None:
    """Results of claim, heartbeat, split, park, resume and submit have no redundant fields."""
    queue = service.queue(f"short-{mode}")
    tools = Tools(service, mode)
    service.enqueue(queue, brief={"do": "it"})
    lease = tools("claim", queue=queue, worker="w")["lease"]
    assert lease["brief"] == {"do": "it"}
    assert tools("heartbeat", **of(lease))["expires_at"] >= lease["expires_at"]
    (child,) = tools("split", **of(lease, children=[{"brief": {"n": 1}}]))["children"]
    part = tools("claim", queue=queue, worker="w")["lease"]
    assert part["task_id"] == child
    assert tools("submit", **of(part, output="part"))["state"] == "done"
    lease = tools("claim", queue=queue, worker="w")["lease"]
    assert [child["output"] for child in lease["children"]] == ["part"]
    assert tools("park", **of(lease, reason="may I?")) == {"state": "waiting"}
    assert tools("claim", queue=queue, worker="w")["parked"] == 1
    assert tools("resume", task_id=lease["task_id"], input={"yes": 1}) == {"state": "ready"}
    lease = tools("claim", queue=queue, worker="w")["lease"]
    assert lease["questions"] == [{"question": "may I?", "answer": {"yes": 1}}]
    receipt = tools("submit", **of(lease, output=1))
    assert tools("submit", **of(lease, output=2)) == {**receipt, "replayed": True}
    assert queue in tools("queues")["queues"]


def test_a_claim_and_submit_fit_their_token_budget(service: RunningService, tools: Tools) -> None:
    """One claim and one submit take under 500 tokens, excluding brief and output."""
    service.enqueue(service.queue("short-turn"), brief={})
    arguments = {"queue": "short-turn", "worker": "agent-1"}
    claimed = tools("claim", **arguments)
    submitted = of(claimed["lease"], output=None)
    read = [arguments, claimed, submitted, tools("submit", **submitted)]
    assert sum(token_count(result) for result in read) < 500


def test_agents_can_send_notes_progress_and_questions(service: RunningService) -> None:
    """An agent can leave notes, report progress and ask a question, whose answer arrives with a heartbeat."""
    queue = service.queue("short-talk")
    first_tools = Tools(service, MODES[0])
    second_tools = Tools(service, MODES[-1])
    service.post("/v1/instructions", {"queue": queue, "text": "Be brief."})
    for title in ("Audit the pages", "Audit the queue"):
        service.enqueue(queue, brief={"title": title})
    first = first_tools("claim", queue=queue, worker="one")["lease"]
    assert first["instructions"] == "Be brief."
    question = first_tools("ask", **of(first, question="Which file?"))["question_id"]
    second_tools.result("note", queue=queue, text="It is b.py.", worker="two")
    second_tools.result("answer", question_id=question, answer="b.py")
    beat = first_tools("heartbeat", **of(first, progress="page 2", fraction=0.5, checkpoint={"page": 2}))
    assert (beat["notes"], beat["answers"]) == (
        ["two: It is b.py."],
        [{"question": "Which file?", "answer": "b.py"}],
    )
    (content,) = second_tools.result("overview", queue=queue).content
    held, free = content.text.splitlines()
    assert held.startswith(f"{first['task_id']} | leased | one, since ")
    assert held.endswith(" | Audit the pages | 50% page 2")
    assert free.endswith(" | Audit the queue")
    first_tools("release", **of(first))
    again = second_tools("claim", queue=queue, worker="two")["lease"]
    assert (again["checkpoint"], again["questions"]) == ({"page": 2}, beat["answers"])


@pytest.mark.costly
def test_a_large_lease_is_read_in_parts(service: RunningService, tools: Tools) -> None:
    """A large lease fits every agent program's limit, with essentials first. Long parts can be read in
    full.
    """
    queue = service.queue("short-long")
    brief = {"text": "ü€" * 15_000}
    output = ["x" * 120_000]
    first = service.enqueue(queue, brief={})
    tools("submit", **of(tools("claim", queue=queue, worker="w")["lease"], output=output))
    service.enqueue(queue, brief=brief, depends_on=[first])
    lease = tools("claim", queue=queue, worker="w")["lease"]
    assert len(json.dumps(lease)) < SHOWN_CHARS
    assert list(lease)[:3] == ["task_id", "fencing_token", "expires_at"]
    assert lease["to_read"].keys() == {"brief", "dependencies"}

    def whole(part: str) -> Any:
        text = ""
        first = 0
        while True:
            (content,) = tools.result("read", **of(lease, part=part, first=first, length=60_000)).content
            head, _, piece = content.text.partition("\n")
            text += piece
            if "first=" not in head:
                return json.loads(text)
            first = int(head.rpartition("first=")[2].rstrip("]"))

    assert whole("brief") == brief
    assert [dependency["output"] for dependency in whole("dependencies")] == [output]
    (piece,) = tools.result("read", **of(lease, part="dependencies")).content
    assert len(piece.text) < SHOWN_CHARS


def test_a_deeply_nested_brief_is_readable(service: RunningService, tools: Tools) -> None:
    """A brief that client parsers cannot handle does not lose the lease."""
    deep = json.loads('{"a":' * 450 + "1" + "}" * 450)
    service.enqueue(service.queue("short-deep"), brief=deep)
    lease = tools("claim", queue="short-deep", worker="w")["lease"]
    (piece,) = tools.result("read", **of(lease, part="brief")).content
    assert json.loads(piece.text.partition("\n")[2]) == deep


def test_an_empty_claim_reports_remaining_work(service: RunningService, tools: Tools) -> None:
    """Results account for others' leases, delayed and blocked tasks, and unanswered questions."""
    queue = service.queue("short-rest")
    for _ in range(2):
        service.enqueue(queue)
    held, parked = (tools("claim", queue=queue, worker="w")["lease"] for _ in range(2))
    tools("park", **of(parked, reason="?"))
    service.enqueue(queue, delay_seconds=600)
    service.enqueue(queue, depends_on=[held["task_id"]])
    empty = tools("claim", queue=queue, worker="w")
    assert empty == {"lease": None, "retry_after_seconds": 30, "leased": 1, "waiting": 2, "parked": 1}


def test_errors_are_concise(service: RunningService, tools: Tools) -> None:
    """An error states only the problem and the next step."""
    result = tools.result("claim", queue="nobody-has-this", worker="w")
    assert result.is_error
    assert json.loads(result.content[0].text).keys() == {"code", "detail", "next"}


@pytest.mark.costly
def test_the_full_tool_set_does_not_duplicate_results(tmp_path: Any) -> None:
    """TESSERA_MCP_TOOLS=all adds the other tools, whose results are not duplicated either."""
    with serving(tmp_path, TESSERA_MCP_TOOLS="all") as service:
        queue = service.queue("q")
        tools = Tools(service)
        task_id = tools("enqueue", queue=queue, kind="k", brief={}, title="Dig a well")["task_id"]
        assert tools("task", task_id=task_id)["state"] == "ready"
        assert "Dig a well" in tools.result("overview", queue=queue).content[0].text
        assert {"read", "enqueue"} < {tool["name"] for tool in listed(service)}


def test_results_match_their_output_schemas(service: RunningService) -> None:
    """Results pass the official client's validation, and the schemas allow future fields."""

    async def act(client: Client) -> None:
        for tool in (await client.list_tools()).tools:
            assert tool.input_schema["additionalProperties"] is False
            assert "additionalProperties" not in json.dumps(tool.output_schema)

    talk(service, act, path="/mcp/short")
