// An opencode plugin that reports usage, usage limits and error codes to the ACP client. See opencode_usage.py.
// It runs in the process of `opencode acp`, whose stdout is the connection.

const WAIT_MS_MAX = 60_000; // a provider that asks for a longer wait has reached a usage limit

function report(sessionId, meta) {
  const update = { sessionUpdate: "usage_update", used: 0, size: 0, _meta: meta };
  const message = { jsonrpc: "2.0", method: "session/update", params: { sessionId, update } };
  process.stdout.write(JSON.stringify(message) + "\n");
}

export const TesseraUsage = async ({ client }) => {
  // An opencode that the agent starts inherits the plugin, but its stdout is not the connection.
  if (!process.argv.includes("acp")) return {};
  return {
    async "shell.env"(_, { env }) {
      env.npm_config_fetch_retries = ""; // Tessera sets this for opencode, not for the agent's commands
    },
    async event({ event: { type, properties } }) {
      const { part, status, sessionID } = properties;
      if (type === "message.part.updated" && part.type === "step-finish") {
        const tokens = {
          input_tokens: part.tokens.input,
          output_tokens: part.tokens.output,
          thought_tokens: part.tokens.reasoning,
          cached_read_tokens: part.tokens.cache.read,
          cached_write_tokens: part.tokens.cache.write,
        };
        report(part.sessionID, { "_tessera/request": { usd: part.cost, tokens } });
      } else if (type === "session.error" && properties.error) {
        // opencode's own response has only the provider's message.
        const { name, data } = properties.error;
        const code = data?.statusCode ?? (data?.isRetryable ? "retryable" : name);
        report(sessionID, { "_tessera/error": String(code) });
      } else if (type === "session.status" && status.next > Date.now() + WAIT_MS_MAX) {
        report(sessionID, { "_tessera/limit": { message: status.message, resetsAt: status.next / 1000 } });
        await client.session.abort({ path: { id: sessionID } });
      }
    },
  };
};
