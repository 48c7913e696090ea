// Exposes a D1 database to Tessera. Each request is a batch of statements, which runs as one transaction.
// Bindings: any number of D1 databases (the store URL selects one, as in d1://host/DB), and TESSERA_D1_SECRET,
// which every request must present.
//
//   POST /DB/batch   Authorization: Bearer <secret>
//   {"statements": [["select ?1 as x", [5]], …]}
//   200 {"rows": [[[5]], …], "read": 0, "written": 0}   each statement's rows, with values in column order
//   409 {"refused": "UNIQUE constraint failed: …"}      a statement failed and nothing was changed
//   503 {"refused": "…"}                                the database did not respond; the batch may have run
//
// Binary values are returned as {"base64": "…"}.

const LOOPBACK = new Set(['localhost', '127.0.0.1', '[::1]']);

export default {
  async fetch(request, env) {
    const url = new URL(request.url);
    if (url.protocol !== 'https:' && !LOOPBACK.has(url.hostname)) {
      return refusal(403, 'use https');
    }
    if (request.method !== 'POST') return refusal(405, 'send a POST', {Allow: 'POST'});
    if (!env.TESSERA_D1_SECRET) return refusal(503, 'the Worker has no secret: wrangler secret put TESSERA_D1_SECRET');
    if (!(await isEqual(request.headers.get('Authorization') ?? '', `Bearer ${env.TESSERA_D1_SECRET}`))) {
      return refusal(401, 'the secret is missing or wrong', {'WWW-Authenticate': 'Bearer'});
    }
    const database = env[/^\/(\w+)\/batch$/.exec(url.pathname)?.[1]];
    if (!database?.prepare) return refusal(404, 'the Worker has no such database');
    let statements;
    try {
      const body = await request.json();
      statements = body.statements.map(([sql, values]) => {
        const statement = database.prepare(sql);
        return values.length ? statement.bind(...values) : statement;
      });
    } catch {
      return refusal(400, 'the body is no batch');
    }
    try {
      const results = await database.batch(statements);
      const total = (what) => results.reduce((sum, one) => sum + (one.meta?.[what] ?? 0), 0);
      const rows = results.map((one) => (one.results ?? []).map((row) => Object.values(row).map(encoded)));
      return Response.json({rows, read: total('rows_read'), written: total('rows_written')});
    } catch (error) {
      const said = String(error?.message ?? error);
      return refusal(said.includes('SQLITE_') ? 409 : 503, said);
    }
  },
};

function refusal(status, refused, headers = {}) {
  return Response.json({refused}, {status, headers});
}

// Compare hashes, so that timing reveals neither the secret's content nor its length.
async function isEqual(given, expected) {
  const digest = (text) => crypto.subtle.digest('SHA-256', new TextEncoder().encode(text));
  return crypto.subtle.timingSafeEqual(await digest(given), await digest(expected));
}

function encoded(value) {
  if (value === null || typeof value !== 'object') return value;
  const bytes = new Uint8Array(value);
  const pieces = [];
  for (let start = 0; start < bytes.length; start += 32768) {
    pieces.push(String.fromCharCode(...bytes.subarray(start, start + 32768)));
  }
  return {base64: btoa(pieces.join(''))};
}
