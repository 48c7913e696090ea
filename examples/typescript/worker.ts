// A worker that claims tasks, submits their results and exits when no task is available.
// Arguments: QUEUE WORKER_NAME [KIND...]
// Set TESSERA_STORE to the service's URL and TESSERA_KEY to an API key.

import { connect, type Lease } from "./client.js";

const { TESSERA_STORE: url = "http://127.0.0.1:8787", TESSERA_KEY: key = "" } = process.env;
const [queue = "review", worker = "typescript", ...kinds] = process.argv.slice(2);
const client = connect(url, key);

/** Process a task: count the words in the brief's text. */
function countWords(lease: Lease): { words: number } {
  const text = lease.brief["text"];
  if (typeof text !== "string") throw new Error("the brief has no text");
  return { words: text.split(/\s+/).filter(Boolean).length };
}

/** Process a task and submit the outcome. A retry with the same idempotency key returns the same receipt. */
async function submit(lease: Lease): Promise<string> {
  let outcome: { ok: boolean; output?: unknown; error?: string };
  try {
    outcome = { ok: true, output: countWords(lease) };
  } catch (error) {
    outcome = { ok: false, error: String(error) };
  }
  const { data } = await client.POST("/v1/tasks/submit", {
    params: { header: { "Idempotency-Key": `${lease.task_id}:${lease.fencing_token}` } },
    body: { task_id: lease.task_id, fencing_token: lease.fencing_token, ...outcome },
  });
  return data ? `${data.task_id} ${data.state} ${data.sha256}` : "no receipt";
}

// A queue may contain tasks for other workers, so claim only the kinds given on the command line, if any.
const request = { queue, worker, ...(kinds.length ? { kinds } : {}) };
for (;;) {
  const { data: lease } = await client.POST("/v1/tasks/claim", { body: { ...request, wait_seconds: 1 } });
  if (!lease) break; // 204: no task available
  console.log(await submit(lease));
}
