// Verify an exported log of Tessera task claims: its order, its hash chain and who won each task.
//
//     node verify_topic.mjs ROWS [--last-hash HASH] [--payer ACCOUNT]... [--claims CLAIMS] [--secret SECRET]
//
// Each row of the log is one agent's request for a task. There is one log for each agent role, such as
// role_writer.
//
// ROWS    A file with the whole log, from `tessera lite export role_writer` or from the Hedera ledger's REST
//         API. Either JSON Lines, or JSON with a "messages" list.
// HASH    A running hash that you saved earlier. If no row has it, rows are missing from the end.
// ACCOUNT A sender account whose rows are trusted. Default: all accounts.
// CLAIMS  Tessera's own records, from `tessera lite export role_writer --claims`, to compare with the log.
// SECRET  A file with the workspace's secret in hex, to check the ids in CLAIMS against the log.
//
// Requires only Node 20. Exits with 0 if the log is valid, 1 if it is not (see the line starting with FAILED),
// and 2 if the input is unusable (see the line starting with error).
//
// Each row has a running hash, computed as on Hedera: the SHA-384 of the previous hash, the row's metadata and
// the message's own SHA-384, as serialized by Java's ObjectOutputStream. Among rows with the same task and
// fencing token (a "contest"), the first valid row wins.

import { createHash, createHmac } from "node:crypto";
import { readFileSync } from "node:fs";
import { parseArgs } from "node:util";

const HEAD = Buffer.from("aced0005757200025b42acf317f8060854e0020000787000000030", "hex");
const TAIL = Buffer.from("7571007e000000000030", "hex");
const SECOND_NS = 1_000_000_000n;
const LATE_NS = 180n * SECOND_NS; // a claim that takes longer to reach the log cannot win
const COMMITMENT = /^[0-9a-f]{64}$/;
const NUMBER = null;
const FIELDS = { // the exact fields of a claim message, in order, with their formats
  type: /^lite_claim_v1$/,
  version: NUMBER,
  claim_id: /^clm_[0-9a-f]{8,40}$/,
  workspace: COMMITMENT,
  queue: COMMITMENT,
  role: COMMITMENT,
  task: COMMITMENT,
  agent: COMMITMENT,
  fencing_token: NUMBER,
  lease_seconds: NUMBER,
  idempotency_sha256: COMMITMENT,
  created_at: /^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}\.[0-9]{6}Z$/,
};
const NAMED = { // each hashed message field, and the claim field that it is a hash of
  workspace: "workspace_id", queue: "queue_id", role: "role_id", task: "task_id",
  agent: "agent_id", idempotency_sha256: "idempotency_sha256",
};

const NEEDED = { // the required fields of each type of input
  messages: ["consensus_timestamp", "message", "payer_account_id", "running_hash", "running_hash_version",
    "sequence_number", "topic_id"],
  claims: ["claim_id", ...Object.values(NAMED), "fencing_token", "lease_seconds", "state", "topic_id", "proof"],
};
const USAGE = "usage: node verify_topic.mjs ROWS [--last-hash HASH] [--payer ACCOUNT]... [--claims CLAIMS] "
  + "[--secret SECRET]";

class Failed extends Error {}

// An input file or option is missing or invalid.
class Unreadable extends Error {}

const sha384 = (...parts) => parts.reduce((hash, part) => hash.update(part), createHash("sha384")).digest();

// Parse a topic or account id into its three numbers.
function entity(text) {
  if (!/^(0|[1-9][0-9]{0,17})(\.(0|[1-9][0-9]{0,17})){2}$/.test(text)) throw new RangeError(text);
  return text.split(".").map(BigInt);
}

// Parse a consensus time (seconds, a dot, nine digits) into nanoseconds.
function nanoseconds(stamp) {
  if (!/^[0-9]+\.[0-9]{9}$/.test(stamp)) throw new RangeError(stamp);
  return BigInt(stamp.replace(".", ""));
}

// Compute the running hash after a row.
function runningHash(previous, row, message) {
  const time = nanoseconds(row.consensus_timestamp);
  const numbers = Buffer.alloc(76);
  const eight = [3n, ...entity(row.payer_account_id), ...entity(row.topic_id), time / SECOND_NS];
  eight.forEach((number, place) => numbers.writeBigInt64BE(number, place * 8));
  numbers.writeInt32BE(Number(time % SECOND_NS), 64);
  numbers.writeBigInt64BE(BigInt(row.sequence_number), 68);
  return sha384(HEAD, previous, Buffer.from([0x77, 0x4c]), numbers, TAIL, sha384(message));
}

// Decode base64, accepting only its canonical form.
function decoded(text) {
  const bytes = Buffer.from(text, "base64");
  if (bytes.toString("base64") !== text) throw new RangeError(text);
  return bytes;
}

// Verify the hash chain, and return each row with its decoded message.
function checked(rows) {
  let [previous, last] = [Buffer.alloc(48), 0n];
  return rows.map((row, place) => {
    const number = place + 1;
    if (row.sequence_number !== number) {
      throw new Failed(`row ${number}: missing; the next row in the file is ${row.sequence_number}`);
    }
    let message, digest, time;
    try {
      message = decoded(row.message);
      digest = runningHash(previous, row, message);
      time = nanoseconds(row.consensus_timestamp);
    } catch (error) {
      if (!(error instanceof RangeError || error instanceof TypeError)) throw error;
      throw new Failed(`row ${number}: malformed timestamp, id, number or message`);
    }
    if (row.topic_id !== rows[0].topic_id) throw new Failed(`row ${number}: its topic_id differs from row 1's, so the file mixes different logs`);
    if (row.running_hash_version !== 3 || digest.toString("base64") !== row.running_hash) {
      throw new Failed(`row ${number}: its running hash is wrong, so the log was altered or corrupted`);
    }
    if (time <= last) throw new Failed(`row ${number}: its timestamp is not later than the previous row's`);
    [previous, last] = [digest, time];
    return { row, message };
  });
}

// Parse a claim's creation time into nanoseconds, or return null if the date is invalid.
function createdNs(stamp) {
  const date = new Date(`${stamp.slice(0, 19)}Z`);
  const exists = !Number.isNaN(date.getTime()) && date.toISOString().slice(0, 19) === stamp.slice(0, 19);
  if (!exists || stamp.startsWith("0000")) return null;
  return BigInt(date.getTime()) * 1_000_000n + BigInt(stamp.slice(20, 26)) * 1_000n;
}

// Return the claim in a row, or null if it is invalid or arrived too late.
function claimOf({ row, message }) {
  if (message.length > 1024 || (row.chunk_info != null && row.chunk_info.total !== 1)) return null;
  const text = message.toString("utf8");
  let claim;
  try {
    claim = JSON.parse(text);
  } catch {
    return null;
  }
  const names = Object.keys(FIELDS);
  if (claim === null || typeof claim !== "object" || Object.keys(claim).join() !== names.join()) return null;
  const fits = names.every((name) => FIELDS[name] === NUMBER
    ? Number.isSafeInteger(claim[name]) && claim[name] >= 1
    : typeof claim[name] === "string" && FIELDS[name].test(claim[name]));
  if (!fits || claim.version !== 1 || JSON.stringify(claim) !== text) return null;
  const made = createdNs(claim.created_at);
  return made === null || nanoseconds(row.consensus_timestamp) - made > LATE_NS ? null : claim;
}

// Return the key of a claim's contest: its task and fencing token.
const contest = (claim) => `${claim.task} ${claim.fencing_token}`;

// Compare a stored claim with the log, and throw Failed if they disagree.
function compare(claim, found, won, secret) {
  const [name, proof] = [`claim ${claim.claim_id}`, claim.proof];
  if (proof === null) {
    if (["claimed", "missed"].includes(claim.state)) throw new Failed(`${name}: the --claims file lists this claim as ${claim.state}, but does not say which log row records it`);
    return;
  }
  const number = proof.sequence_number;
  if (found[number - 1] === undefined) throw new Failed(`${name}: row ${number} is missing from the exported log`);
  const { row, message } = found[number - 1];
  for (const field of ["topic_id", "running_hash", "consensus_timestamp"]) {
    if (proof[field] !== null && proof[field] !== row[field]) {
      throw new Failed(`${name}: the --claims file and log row ${number} disagree on ${field}`);
    }
  }
  const logged = claimOf(found[number - 1]);
  if (logged === null && claim.state !== "claimed" && message.includes(`"${claim.claim_id}"`)) return; // arrived too late
  if (logged?.claim_id !== claim.claim_id) {
    throw new Failed(`${name}: row ${number} does not contain this claim's message, or the message is invalid`);
  }
  if (logged.fencing_token !== claim.fencing_token || logged.lease_seconds !== claim.lease_seconds) {
    throw new Failed(`${name}: the --claims file and log row ${number} disagree on fencing_token or lease_seconds`);
  }
  const wins = won.get(contest(logged))?.claim.claim_id === claim.claim_id;
  if (wins !== (claim.state === "claimed") && claim.state !== "void") {
    throw new Failed(`${name}: the --claims file lists this claim as ${claim.state}, but the log shows that it ${wins ? "won" : "lost"}`);
  }
  for (const [field, named] of secret === null ? [] : Object.entries(NAMED)) {
    const content = `lite_claim_v1\0${field.split("_")[0]}\0${claim[named]}`;
    if (createHmac("sha256", secret).update(content).digest("hex") !== logged[field]) {
      throw new Failed(`${name}: the --claims file and log row ${number} disagree on ${named}, or --secret is wrong`);
    }
  }
}

// Return the number of the row that has a saved running hash.
function findHash(found, saved) {
  if (!/^[A-Za-z0-9+/]{64}$/.test(saved)) {
    throw new Unreadable("--last-hash: expected 64 characters of base64, as printed after 'last running hash'");
  }
  const at = found.findIndex(({ row }) => row.running_hash === saved);
  if (at >= 0) return at + 1;
  throw new Failed(`the log ends at row ${found.length} without reaching the --last-hash value, so it was cut short or rewritten`);
}

// Format the output line for a contest's winner.
function winner(row, logged, claim) {
  const [name, token] = [`row ${row.sequence_number}: ${logged.claim_id}`, logged.fencing_token];
  if (claim === undefined) return `${name} won task ${logged.task} under token ${token}`;
  if (claim.proof === null && claim.state !== "void") {
    throw new Failed(`${name} was the first claim on its task, but the --claims file still lists it as ${claim.state}: run \`tessera lite recover\` and export the claims again`);
  }
  const free = claim.state === "void" ? ", void: it got no lease" : "";
  return `${name} won task ${claim.task_id} under token ${token} for ${claim.agent_id}${free}`;
}

// Read at least one object from JSON Lines, or from JSON documents that list them under `name`.
function documents(path, name) {
  const text = content(path);
  let whole;
  try {
    whole = [JSON.parse(text)];
  } catch {
    try {
      whole = text.split("\n").filter((line) => line.trim()).map((line) => JSON.parse(line));
    } catch {
      throw new Unreadable(`${path}: not valid JSON or JSON Lines`);
    }
  }
  const isObject = (item) => typeof item === "object" && item !== null && !Array.isArray(item);
  const found = whole.flatMap((document) => (isObject(document) && name in document ? document[name] : [document]));
  if (found.length === 0) throw new Unreadable(`${path}: contains no ${name}, so there is nothing to check`);
  for (const needed of NEEDED[name]) {
    if (!found.every((item) => isObject(item) && needed in item)) {
      throw new Unreadable(`${path}: expected a list of ${name} that all have the field ${needed}`);
    }
  }
  return found;
}

// Read a file as UTF-8, or as the UTF-16 that PowerShell's `>` writes.
function content(path) {
  try {
    const read = readFileSync(path);
    const mark = read.subarray(0, 2).toString("hex");
    const encoding = { fffe: "utf-16le", feff: "utf-16be" }[mark] ?? "utf-8";
    return new TextDecoder(encoding, { fatal: true }).decode(read);
  } catch (failure) {
    throw new Unreadable(`${path}: ${failure.code === "ENOENT" ? "No such file or directory" : "not a text file"}`);
  }
}

// Read a hex secret from a file.
function secretIn(path) {
  const text = content(path).trim();
  if (!/^([0-9a-f]{2})+$/.test(text)) throw new Unreadable(`${path}: the --secret file must contain only hex digits`);
  return Buffer.from(text, "hex");
}

// Parse the command line.
function parseArguments(options) {
  try {
    const { values, positionals } = parseArgs({ options, allowPositionals: true });
    if (positionals.length === 1) return { values, positionals };
  } catch {
    // unknown option
  }
  throw new Unreadable(USAGE);
}

function main() {
  const { values, positionals } = parseArguments({
    "last-hash": { type: "string" }, payer: { type: "string", multiple: true, default: [] },
    claims: { type: "string" }, secret: { type: "string" },
  });
  if (values.secret !== undefined && values.claims === undefined) {
    throw new Unreadable("--secret requires --claims");
  }
  const print = (line) => process.stdout.write(`${line}\n`);
  const found = checked(documents(positionals[0], "messages"));
  print(`${found.length} rows, hash chain intact`);
  print(`last running hash ${found.at(-1).row.running_hash}`);
  const saved = values["last-hash"];
  if (saved !== undefined) print(`row ${findHash(found, saved)} has the saved hash`);
  const idle = values.payer.find((payer) => found.every(({ row }) => row.payer_account_id !== payer));
  if (idle !== undefined) throw new Unreadable(`--payer ${idle}: no message in the log is from this account: check the id`);
  const counts = ({ row }) => values.payer.length === 0 || values.payer.includes(row.payer_account_id);
  const read = found.filter(counts).map((item) => ({ row: item.row, claim: claimOf(item) }));
  const logged = read.filter(({ claim }) => claim !== null);
  const won = new Map(); // the winner of each contest, in topic order
  for (const item of logged) if (!won.has(contest(item.claim))) won.set(contest(item.claim), item);
  const listed = values.claims !== undefined ? documents(values.claims, "claims") : [];
  const ours = listed.filter((claim) => claim.topic_id === found[0].row.topic_id);
  if (listed.length > 0 && ours.length === 0) {
    throw new Unreadable(`${values.claims}: these claims belong to a different log: export both files for the same role, with \`tessera lite export ROLE\` and \`tessera lite export ROLE --claims\``);
  }
  const claims = new Map(ours.map((claim) => [claim.claim_id, claim]));
  const secret = values.secret !== undefined ? secretIn(values.secret) : null;
  for (const claim of claims.values()) compare(claim, found, won, secret);
  const lone = claims.size > 0 && logged.find(({ claim }) => !claims.has(claim.claim_id));
  if (lone) throw new Failed(`row ${lone.row.sequence_number}: ${lone.claim.claim_id} is not among the claims in the --claims file`);
  for (const { row, claim } of won.values()) print(winner(row, claim, claims.get(claim.claim_id)));
  print(`${won.size} contests, ${claims.size} claims compared, ids ${secret === null ? "not " : ""}checked`);
}

try {
  main();
} catch (failure) {
  if (!(failure instanceof Unreadable || failure instanceof Failed)) throw failure;
  process.exitCode = failure instanceof Failed ? 1 : 2;
  if (failure instanceof Failed) process.stdout.write(`FAILED ${failure.message}\n`);
  else process.stderr.write(`error: ${failure.message}\n`);
}
