// A Tessera client whose paths, requests and responses are typed by the service's OpenAPI document.

import createClient, { type Client } from "openapi-fetch";
import type { components, paths } from "./tessera.js";

export type Lease = components["schemas"]["Lease"];
export type Problem = components["schemas"]["Problem"];

/** An error response. `problem.code` is machine-readable; `problem.definite` means that nothing was changed. */
export class TesseraError extends Error {
  constructor(readonly problem: Problem) {
    super(`${problem.code}: ${problem.detail}`);
    this.name = "TesseraError";
  }
}

/** Create a client that throws `TesseraError` on any error response. */
export function connect(url: string, key: string): Client<paths> {
  const client = createClient<paths>({ baseUrl: url, headers: { authorization: `Bearer ${key}` } });
  client.use({
    async onResponse({ response }) {
      if (!response.ok) throw new TesseraError((await response.json()) as Problem);
      return response;
    },
  });
  return client;
}
