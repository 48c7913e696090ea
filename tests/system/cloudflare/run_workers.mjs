// Runs Cloudflare Workers under miniflare until standard input ends. `workers.py` starts this program.
// The first line of standard input is JSON: {"state": folder or null, "workers": [{"name", "folder", "values", "port", "limits"}]}.
// The answer is a line of JSON with the address of each Worker.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { createInterface } from "node:readline";

const { Miniflare } = createRequire(join(process.cwd(), "package.json"))("miniflare");

/** The settings in a Worker's wrangler.jsonc, whose comments stand on lines of their own. */
function settings(folder) {
  const text = readFileSync(join(folder, "wrangler.jsonc"), "utf8");
  return JSON.parse(text.replace(/^\s*\/\/.*$/gm, ""));
}

/** What miniflare wants to know of a Worker. Databases and buckets belong to the Worker's name. */
function described({ name, folder, values, port, limits }) {
  const wanted = settings(folder);
  const missing = (wanted.secrets?.required ?? []).filter((secret) => !(secret in values));
  if (missing.length) throw new Error(`${folder} needs the secrets ${missing}`);
  const env = {};
  for (const [key, value] of Object.entries({ ...wanted.vars, ...values })) env[key] = { type: "text", value };
  for (const { binding } of wanted.d1_databases ?? []) env[binding] = { type: "d1", id: `${name}-${binding}` };
  for (const { binding } of wanted.r2_buckets ?? []) env[binding] = { type: "r2", name: `${name}-${binding}`.toLowerCase() };
  for (const { name: binding, namespace_id, simple } of wanted.ratelimits ?? []) {
    const limit = limits[binding] ?? simple.limit;
    env[binding] = { type: "rate-limit", namespace: `${name}-${namespace_id}`, simple: { ...simple, limit } };
  }
  const contents = readFileSync(join(folder, wanted.main), "utf8");
  return {
    config: {
      name, env,
      compatibilityDate: wanted.compatibility_date,
      compatibilityFlags: wanted.compatibility_flags ?? [],
      manifest: { mainModule: wanted.main, modulesRoot: folder, modules: { [wanted.main]: { type: "esm", contents } } },
    },
    dev: { rootPath: folder, unsafeDirectSockets: [{ host: "127.0.0.1", port }] },
  };
}

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const { state, workers } = JSON.parse((await lines.next()).value);
const miniflare = new Miniflare({
  host: "127.0.0.1", port: 0, cf: false, logRequests: false, enableDevRegistry: false, telemetry: { enabled: false },
  resourcePersistencePath: state ?? undefined,
  workers: workers.map(described),
});
await miniflare.ready;
const urls = await Promise.all(workers.map(async ({ name }) => (await miniflare.unsafeGetDirectURL(name)).origin));
console.log(JSON.stringify(urls));
await lines.next();
await miniflare.dispose();
