// Runs Cloudflare Workers under miniflare until standard input ends. `workers.py` starts this program.
// The first line of standard input is JSON: {"state": directory or null, "workers": [{"name", "directory", "values", "port", "limits"}]}.
// The program prints a line of JSON with the address of each Worker.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { createInterface } from "node:readline";

const { Miniflare } = createRequire(join(process.cwd(), "package.json"))("miniflare");

/** Read a Worker's wrangler.jsonc. Only whole-line comments are supported. */
function settings(directory) {
  const text = readFileSync(join(directory, "wrangler.jsonc"), "utf8");
  return JSON.parse(text.replace(/^\s*\/\/.*$/gm, ""));
}

/** Return miniflare's options for a Worker. Databases and buckets are scoped to the Worker's name. */
function workerOptions({ name, directory, values, port, limits }) {
  const wrangler = settings(directory);
  const missing = (wrangler.secrets?.required ?? []).filter((secret) => !(secret in values));
  if (missing.length) throw new Error(`${directory} needs the secrets ${missing}`);
  const env = {};
  for (const [key, value] of Object.entries({ ...wrangler.vars, ...values })) env[key] = { type: "text", value };
  for (const { binding } of wrangler.d1_databases ?? []) env[binding] = { type: "d1", id: `${name}-${binding}` };
  for (const { binding } of wrangler.r2_buckets ?? []) env[binding] = { type: "r2", name: `${name}-${binding}`.toLowerCase() };
  for (const { name: binding, namespace_id, simple } of wrangler.ratelimits ?? []) {
    const limit = limits[binding] ?? simple.limit;
    env[binding] = { type: "rate-limit", namespace: `${name}-${namespace_id}`, simple: { ...simple, limit } };
  }
  const contents = readFileSync(join(directory, wrangler.main), "utf8");
  return {
    config: {
      name, env,
      compatibilityDate: wrangler.compatibility_date,
      compatibilityFlags: wrangler.compatibility_flags ?? [],
      manifest: { mainModule: wrangler.main, modulesRoot: directory, modules: { [wrangler.main]: { type: "esm", contents } } },
    },
    dev: { rootPath: directory, unsafeDirectSockets: [{ host: "127.0.0.1", port }] },
  };
}

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const { state, workers } = JSON.parse((await lines.next()).value);
const miniflare = new Miniflare({
  host: "127.0.0.1", port: 0, cf: false, logRequests: false, enableDevRegistry: false, telemetry: { enabled: false },
  resourcePersistencePath: state ?? undefined,
  workers: workers.map(workerOptions),
});
await miniflare.ready;
const urls = await Promise.all(workers.map(async ({ name }) => (await miniflare.unsafeGetDirectURL(name)).origin));
console.log(JSON.stringify(urls));
await lines.next();
await miniflare.dispose();
