/**
 * Forwards requests to a Tessera service. The header `x-edge-auth` proves to the service that they came through this Worker.
 *
 * @typedef {object} Env
 * @property {string} ORIGIN the service's URL
 * @property {string} EDGE_SECRET the service's TESSERA_EDGE_SECRET
 * @property {{ limit(options: { key: string }): Promise<{ success: boolean }> }} STRANGERS rate limiter for requests without an API key
 */

export default {
  /**
   * @param {Request} request
   * @param {Env} env
   * @returns {Promise<Response>}
   */
  async fetch(request, env) {
    const address = request.headers.get("cf-connecting-ip") ?? ""; // absent if another Worker in the account is calling
    const limited = address && !hasKey(request.headers);
    if (limited && !(await env.STRANGERS.limit({ key: network(address) })).success) {
      const detail = "too many requests without a key came from your network: send a key, or wait";
      return errorResponse({ status: 429, title: "Too Many Requests", code: "rate_limited", definite: true, detail });
    }
    const { pathname, search } = new URL(request.url);
    const forwarded = new Request(new URL(env.ORIGIN).origin + pathname + search, request);
    for (const name of [...forwarded.headers.keys()]) {
      if (name === "forwarded" || name.startsWith("x-forwarded-")) forwarded.headers.delete(name);
    }
    forwarded.headers.set("x-edge-auth", env.EDGE_SECRET);
    // The service trusts the last address in x-forwarded-for. For an origin in the same zone, Cloudflare appends x-real-ip to it.
    forwarded.headers.set("x-forwarded-for", address);
    forwarded.headers.set("x-real-ip", address);
    let response;
    try {
      response = await fetch(forwarded, { cache: "no-store", redirect: "manual" });
    } catch (error) {
      console.error(error);
      return unavailable("no response");
    }
    if (!isGatewayError(response)) return response;
    await response.body?.cancel();
    return unavailable(`status ${response.status}`);
  },
};

/**
 * Return true if Cloudflare responded in place of the service, as it does with 530 while the tunnel is down.
 * The service never uses these statuses.
 *
 * @param {Response} response
 */
function isGatewayError({ status }) {
  return status === 502 || status === 504 || (status >= 520 && status <= 530);
}

/**
 * Build the 503 response for a service that cannot be reached. The service may have received the request.
 *
 * @param {string} cause
 */
function unavailable(cause) {
  const detail = `the edge could not reach the service (${cause}): check that the service and its tunnel are running`;
  return errorResponse({ status: 503, title: "Service Unavailable", code: "unavailable", definite: false, detail });
}

/**
 * Return true if a request has an API key or a session cookie. The service validates both.
 *
 * @param {Headers} headers
 */
function hasKey(headers) {
  return headers.has("authorization") || /tessera-session=/.test(headers.get("cookie") ?? "");
}

/**
 * Return the rate-limit key for an address: the IPv4 address, or the /64 prefix of an IPv6 address.
 *
 * @param {string} address
 */
function network(address) {
  if (!address.includes(":")) return address;
  const [head, tail] = address.split("::").map((part) => part.split(":").filter(Boolean));
  const zeros = tail ? Array(8 - head.length - tail.length).fill("0") : [];
  return [...head, ...zeros, ...(tail ?? [])].slice(0, 4).join(":");
}

/**
 * Build an error response in the same format that the service uses.
 *
 * @param {{ status: number, title: string, code: string, definite: boolean, detail: string }} error
 *   `definite` is true if the request certainly changed nothing
 */
function errorResponse(error) {
  const seconds = error.status === 429 ? "10" : "1";
  const headers = { "content-type": "application/problem+json", "cache-control": "no-store", "retry-after": seconds };
  return new Response(JSON.stringify({ type: "about:blank", ...error }), { status: error.status, headers });
}
