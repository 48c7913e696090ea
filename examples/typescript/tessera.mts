// A Tessera client and worker without dependencies. Copy this file into your project.

import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";

const LONG_POLL_SECONDS = 20;
const REQUEST_TIMEOUT_MS = 30_000;
const BACKOFF_MS_MAX = 5_000;
const RELEASE_MS = 5_000; // how long a stopping worker tries to release a task
const BODY_BYTES_MAX = 4 << 20;
const ERROR_CHARS_MAX = 2_000; // always fits in the service's limit of 8 KiB

/** A task to enqueue. `brief` is its input. Other fields, such as `priority`, are passed to the service. */
export type NewTask = { queue: string; kind: string; brief: object; task_id?: string; [field: string]: unknown };

/** A claimed task. */
export type Task<Brief> = { task_id: string; kind: string; brief: Brief; attempts: number };

/** Returns a task's output, or throws to fail the attempt. Once `signal` aborts, the outcome is discarded. */
export type Handler<Brief> = (task: Task<Brief>, signal: AbortSignal) => unknown;

export type WorkOptions = {
  /** Claim only tasks of these kinds. Default: all. */
  kinds?: string[];
  /** The number of tasks to run concurrently. Default: 1. */
  concurrency?: number;
  /** Fail an attempt that takes longer than this. Default: 3,600. */
  timeoutSeconds?: number;
  /** Stops the worker. */
  signal?: AbortSignal;
  /** How long running tasks may continue after `signal` aborts. Default: 20. */
  graceSeconds?: number;
};

type Lease = Task<unknown> & {
  fencing_token: number;
  heartbeat_seconds: number;
  claimed_at: string;
  expires_at: string;
  hard_expires_at: string;
};
type TaskView = { task_id: string; state: string; last_error: string | null; cancel_reason: string | null };
type Outcome = { ok: boolean; output?: unknown; error?: string | null };

/** A rejected request, with the service's error code, or a task without an output, with `task_failed`. */
export class TesseraError extends Error {
  override name = "TesseraError";
  readonly code: string;

  constructor(code: string, detail: string) {
    super(`${code}: ${detail}`);
    this.code = code;
  }
}

/** A connection to `tessera serve`. Every method retries during an outage, until its signal aborts. */
export class Tessera {
  readonly #url: string;
  readonly #key: string;

  constructor(url = process.env["TESSERA_STORE"] ?? "", key = process.env["TESSERA_KEY"] ?? "") {
    if (!/^https?:\/\/[^@]+$/.test(url)) throw new Error("Set TESSERA_STORE to the URL of `tessera serve`.");
    // For an invalid header, fetch would put the key in its error message.
    if (!/^[!-~]+$/.test(key.trim())) throw new Error("Set TESSERA_KEY to a key from `tessera keys issue`.");
    this.#url = new URL(url).href.replace(/\/+$/, "");
    this.#key = key.trim();
  }

  /** Add a task and return its id. */
  async enqueue(task: NewTask, signal?: AbortSignal): Promise<string> {
    const body = { ...task, task_id: task.task_id ?? randomUUID() }; // with an id, a retry adds no duplicate
    return (await this.#request<{ task_id: string }>("tasks", body, signal)).task_id;
  }

  /** Wait for the output of a task, or of its replacement if it was requeued. */
  async result<Output = unknown>(taskId: string, signal?: AbortSignal): Promise<Output> {
    const get = <T,>(id: string, rest: string) => this.#request<T>(`tasks/${encodeURIComponent(id)}${rest}`, null, signal);
    for (;;) {
      const task = await get<TaskView>(taskId, `?follow=true&wait=${LONG_POLL_SECONDS}`);
      const failed = (why: unknown) => new TesseraError("task_failed", `task ${task.task_id} is ${task.state}: ${why}`);
      if (task.state === "dead") throw failed(task.last_error);
      if (task.state === "cancelled") throw failed(task.cancel_reason);
      if (task.state !== "done") continue;
      const last = (await get<{ results: Outcome[] }>(task.task_id, "/results")).results.at(-1);
      // An output that is corrupt, or was removed by retention, is replaced by an error.
      if (!last?.ok || (last.output === null && last.error)) throw failed(last?.error ?? "its result is missing");
      return last.output as Output;
    }
  }

  /** Run `handler` for each task until `options.signal` aborts. If a claim is rejected, stop and throw its error. */
  async work<Brief = Record<string, unknown>>(queue: string, handler: Handler<Brief>, options: WorkOptions = {}): Promise<void> {
    const { kinds, concurrency = 1, timeoutSeconds = 3_600, graceSeconds = 20 } = options;
    if (!Number.isInteger(concurrency) || concurrency < 1) throw new RangeError("concurrency must be a positive integer.");
    const claim = { queue, kinds, worker: `${hostname()}:${process.pid}` };
    const rejected = new AbortController();
    const graceOver = new AbortController();
    const stopping = either(rejected.signal, options.signal);
    let timer: NodeJS.Timeout | undefined;
    const startGrace = () => (timer = abortAfter(graceOver, graceSeconds * 1000, "the worker stopped"));
    stopping.addEventListener("abort", startGrace);

    const slot = async () => {
      while (!stopping.aborted) {
        const lease = await this.#claim(claim, stopping);
        if (lease && stopping.aborted) await this.#release(lease);
        else if (lease) await this.#attempt(lease, handler as Handler<unknown>, timeoutSeconds, graceOver.signal);
      }
    };
    await Promise.all(Array.from({ length: concurrency }, () => slot().catch((error) => rejected.abort(error))));
    clearTimeout(timer);
    rejected.signal.throwIfAborted();
  }

  async #claim(claim: object, stopping: AbortSignal): Promise<Lease | null> {
    const key = randomUUID();
    try {
      return await this.#request("tasks/claim", { ...claim, wait_seconds: LONG_POLL_SECONDS }, stopping, key);
    } catch (error) {
      if (!stopping.aborted) throw error;
      // Repeating a claim with no kinds withdraws it, and returns any task that it has already leased.
      const withdrawal = { ...claim, kinds: [] };
      return this.#request<Lease>("tasks/claim", withdrawal, AbortSignal.timeout(RELEASE_MS), key).catch(() => null);
    }
  }

  /** Run one task. Its requests never overlap, because a renewal changes the token that the next request needs. */
  async #attempt(lease: Lease, handler: Handler<unknown>, timeoutSeconds: number, graceOver: AbortSignal): Promise<void> {
    const send = async <T,>(path: string, fields: object, key?: string): Promise<T> => {
      for (;;) {
        try {
          return await this.#request<T>(path, { ...leaseId(lease), ...fields }, graceOver, key);
        } catch (error) {
          if (!hasCode(error, "stale_lease")) throw error;
          // The lease may have expired in an outage. This throws if the task was since claimed or cancelled.
          lease = await this.#request("leases/reclaim", { ...leaseId(lease), after_deadline: true }, graceOver);
        }
      }
    };
    const leaseMs = Date.parse(lease.hard_expires_at) - Date.parse(lease.claimed_at);
    const abandoned = new AbortController();
    const signal = either(abandoned.signal, graceOver);
    const timer = abortAfter(abandoned, timeoutSeconds * 1000, `the handler timed out after ${timeoutSeconds} s`);
    const running = new Promise<Outcome>((resolve) => {
      signal.addEventListener("abort", () => resolve(failure(signal.reason)), { once: true });
      const run = async () => ({ ok: true, output: await handler({ ...lease }, signal) });
      run().catch(failure).then(resolve);
    });
    try {
      let outcome: Outcome | undefined;
      while (!(outcome = await within(running, Math.min(lease.heartbeat_seconds * 1000, leaseMs) / 3))) {
        // Renew early, so that a short outage does not take the lease to its hard cap.
        const renew = Date.parse(lease.hard_expires_at) - Date.parse(lease.expires_at) < leaseMs / 2;
        lease = await send<Lease>("tasks/heartbeat", { renew });
      }
      await send("tasks/submit", outcome, randomUUID()).catch((error) => {
        if (!hasCode(error, "invalid_request")) throw error;
        return send("tasks/submit", failure(error), randomUUID()); // for example, the output is too large
      });
    } catch (error) {
      abandoned.abort(error);
      console.warn(`tessera: gave up task ${lease.task_id} (${error})`);
      if (graceOver.aborted) await this.#release(lease);
    } finally {
      clearTimeout(timer);
      abandoned.abort();
    }
  }

  /** Return a task to its queue without counting a failure. */
  async #release(lease: Lease): Promise<void> {
    const signal = AbortSignal.timeout(RELEASE_MS);
    try {
      // The stop may have interrupted a renewal. Renewing again returns the current token in either case.
      const current = await this.#request<Lease>("tasks/heartbeat", { ...leaseId(lease), renew: true }, signal);
      await this.#request("tasks/release", leaseId(current), signal);
    } catch (error) {
      if (!hasCode(error, "stale_lease")) console.warn(`tessera: could not release task ${lease.task_id} (${error}); its lease will expire`);
    }
  }

  /** POST `fields`, or GET if they are null. Retries with backoff, so the request must be safe to repeat. */
  async #request<T>(path: string, fields: object | null, signal?: AbortSignal, idempotencyKey?: string): Promise<T> {
    const headers = new Headers({ authorization: `Bearer ${this.#key}`, "content-type": "application/json" });
    if (idempotencyKey) headers.set("idempotency-key", idempotencyKey);
    const request = { headers, method: fields ? "POST" : "GET", body: fields && encode(fields) };
    const url = `${this.#url}/v1/${path}`;
    for (let retries = 0; ; retries++) {
      signal?.throwIfAborted();
      const timeout = new AbortController();
      const timer = abortAfter(timeout, REQUEST_TIMEOUT_MS, "no response");
      let delayMs = Math.min(BACKOFF_MS_MAX, 100 * 2 ** retries) * (0.5 + Math.random() / 2);
      try {
        const response = await fetch(url, { ...request, signal: either(timeout.signal, signal) });
        const { status } = response;
        const text = await response.text();
        if (response.ok) return JSON.parse(status === 204 ? "null" : text);
        delayMs += 1000 * (Number(response.headers.get("retry-after")) || 0);
        if (status === 408 || status === 429 || status >= 500) throw new Error(`HTTP ${status}`);
        const problem = response.headers.get("content-type")?.includes("problem+json") ? JSON.parse(text) : {};
        throw new TesseraError(problem.code ?? `http_${status}`, problem.detail ?? `check that ${this.#url} is a Tessera service`);
      } catch (error) {
        if (error instanceof TesseraError) throw error;
        signal?.throwIfAborted();
        if (retries % 20 === 0) console.warn(`tessera: ${url} failed (${(error as Error).cause ?? error}); retrying`);
      } finally {
        clearTimeout(timer);
      }
      await sleep(delayMs, null, { signal }).catch(() => {}); // the next iteration throws the signal's reason
    }
  }
}

function encode(fields: object): string {
  try {
    const body = JSON.stringify(fields);
    // The service may close the connection on a larger body, which would look like an outage.
    if (Buffer.byteLength(body) > BODY_BYTES_MAX) throw new RangeError("it is larger than 4 MiB");
    return body;
  } catch (error) {
    throw new TesseraError("invalid_request", `cannot send the value as JSON (${error})`);
  }
}

function failure(error: unknown): Outcome {
  const text = error instanceof Error ? String(error) : inspect(error);
  return { ok: false, error: Buffer.from(text.slice(0, ERROR_CHARS_MAX)).toString() }; // repairs a split character
}

function leaseId({ task_id, fencing_token }: Lease): object {
  return { task_id, fencing_token };
}

function hasCode(error: unknown, code: string): boolean {
  return error instanceof TesseraError && error.code === code;
}

function either(first: AbortSignal, second?: AbortSignal): AbortSignal {
  return second ? AbortSignal.any([first, second]) : first;
}

function abortAfter(controller: AbortController, ms: number, reason: string): NodeJS.Timeout {
  return setTimeout(() => controller.abort(new Error(reason)), Math.min(ms, 2 ** 31 - 1)); // longer delays overflow
}

/** Return the promise's value, or undefined if it takes longer than `ms`. */
function within<T>(promise: Promise<T>, ms: number): Promise<T | undefined> {
  let timer: NodeJS.Timeout;
  const timeout = new Promise<undefined>((resolve) => (timer = setTimeout(() => resolve(undefined), ms)));
  return Promise.race([promise, timeout]).finally(() => clearTimeout(timer));
}
