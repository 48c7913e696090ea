/**
 * Forwards requests to a Tessera service. The header `x-edge-auth` proves to the service that they came this way.
 *
 * @typedef {object} Env
 * @property {string} ORIGIN where the service answers
 * @property {string} EDGE_SECRET the service's TESSERA_EDGE_SECRET
 * @property {{ limit(options: { key: string }): Promise<{ success: boolean }> }} STRANGERS counts requests without a key
 */

export default {
  /**
   * @param {Request} request
   * @param {Env} env
   * @returns {Promise<Response>}
   */
  async fetch(request, env) {
    const address = request.headers.get("cf-connecting-ip") ?? ""; // none: another Worker of the account asks
    const limited = address && !hasKey(request.headers);
    if (limited && !(await env.STRANGERS.limit({ key: network(address) })).success) {
      const detail = "too many requests without a key came from your network: send a key, or wait";
      return refusal({ status: 429, title: "Too Many Requests", code: "rate_limited", definite: true, detail });
    }
    const { pathname, search } = new URL(request.url);
    const forwarded = new Request(new URL(env.ORIGIN).origin + pathname + search, request);
    for (const name of [...forwarded.headers.keys()]) {
      if (name === "forwarded" || name.startsWith("x-forwarded-")) forwarded.headers.delete(name);
    }
    forwarded.headers.set("x-edge-auth", env.EDGE_SECRET);
    // The service believes the last address in x-forwarded-for. Before an origin in the same zone, Cloudflare appends x-real-ip.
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
 * Whether Cloudflare responded in place of the service, as it does with 530 while the tunnel is down.
 * The service never uses these statuses.
 *
 * @param {Response} response
 */
function isGatewayError({ status }) {
  return status === 502 || status === 504 || (status >= 520 && status <= 530);
}

/**
 * The 503 for a service that cannot be reached. The service may have received the request.
 *
 * @param {string} cause
 */
function unavailable(cause) {
  const detail = `the edge could not reach the service (${cause}): check that the service and its tunnel are running`;
  return refusal({ status: 503, title: "Service Unavailable", code: "unavailable", definite: false, detail });
}

/**
 * Whether a request carries a key, or the cookie of somebody who signed in with one. The service checks both.
 *
 * @param {Headers} headers
 */
function hasKey(headers) {
  return headers.has("authorization") || /tessera-session=/.test(headers.get("cookie") ?? "");
}

/**
 * Whose requests are counted together: an IPv4 address, or the 64 bits of an IPv6 address that one customer has.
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
 * A refusal in the form of the service's own.
 *
 * @param {{ status: number, title: string, code: string, definite: boolean, detail: string }} what
 *   `definite` says that the request certainly changed nothing
 */
function refusal(what) {
  const seconds = what.status === 429 ? "10" : "1";
  const headers = { "content-type": "application/problem+json", "cache-control": "no-store", "retry-after": seconds };
  return new Response(JSON.stringify({ type: "about:blank", ...what }), { status: what.status, headers });
}
