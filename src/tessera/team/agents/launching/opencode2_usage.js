// A plugin for opencode 2 that reports usage and usage limits on stderr. See opencode_usage.py.
// It runs in the private server of `opencode acp`, which cannot write to the connection.

const WAIT_MS_MAX = 60_000; // a provider that asks for a longer wait has reached a usage limit
const START_MS_MAX = 30_000;
const SERVER = "tessera_task";
const PRICED = ["session.step.ended", "session.step.failed", "session.usage.recorded"];

function report(meta) {
  process.stderr.write(JSON.stringify(meta) + "\n");
}

async function follow(events) {
  for await (const { type, data } of events) {
    if (PRICED.includes(type) && data.tokens) {
      const tokens = {
        input_tokens: data.tokens.input,
        output_tokens: data.tokens.output,
        thought_tokens: data.tokens.reasoning,
        cached_read_tokens: data.tokens.cache.read,
        cached_write_tokens: data.tokens.cache.write,
      };
      report({ "_tessera/request": { usd: data.cost ?? 0, tokens } });
    }
    if (type === "session.step.failed" && data.error.retryAfterMs > WAIT_MS_MAX) {
      const resetsAt = (Date.now() + data.error.retryAfterMs) / 1000;
      report({ "_tessera/limit": { message: data.error.message, resetsAt } });
    }
  }
}

// opencode does not wait for MCP servers, so the first request would lack Tessera's tools.
async function toolsLoaded({ mcp, tool }) {
  for (const end = Date.now() + START_MS_MAX; Date.now() < end; await Bun.sleep(100)) {
    const server = (await mcp.list()).data.find(({ name }) => name === SERVER);
    if (!["pending", "connected"].includes(server?.status.status)) return;
    if ((await tool.list()).some(({ id }) => id.startsWith(`${SERVER}_`))) return;
  }
}

export default {
  id: "tessera.usage",
  async setup({ event, mcp, session, tool }) {
    await session.hook("prompt", () => toolsLoaded({ mcp, tool }));
    await session.hook("retry", (retry) => {
      if (retry.error.retryAfterMs > WAIT_MS_MAX) retry.decision = { retry: false };
    });
    void follow(event.subscribe());
  },
};
