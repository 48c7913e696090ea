// Check what stays of a removed task: that its receipts are leaves of a signed tree.
//
//     node verify_receipt.mjs PROOF [--root ROOT] [--key KEY] [--result RESULT]
//
// PROOF   what `tessera retention proof TASK --json` prints.
// ROOT    a signed root that was kept, as `tessera retention root` prints it: the proof must be for that tree.
//         So give the same --root to `tessera retention proof`.
// KEY     the public key that the store's owner has published; left out, the one in PROOF counts.
// RESULT  results that somebody kept, as `tessera tasks results TASK --json` prints them: each must have its receipt
//         here.
//
// Needs nothing but Node. Exit code 0: all holds; 1: the line that begins with FAILED says what does not;
// 2: there is nothing to check, and the line that begins with error says why.
// A leaf is the SHA-256 of a zero byte and of five words: task, token, state, time, receipt. The tree is that of
// RFC 9162, the signature Ed25519 (RFC 8032) over the text before the empty line.

import { createHash, createPublicKey, verify } from "node:crypto";
import { readFileSync } from "node:fs";
import { parseArgs } from "node:util";

class Failed extends Error {}
class Unreadable extends Error {}

const ED25519 = Buffer.from("302a300506032b6570032100", "hex"); // before the 32 bytes of a key, in DER
const sha256 = (...parts) => parts.reduce((hash, part) => hash.update(part), createHash("sha256")).digest();

/** The size and the hash of a signed root. */
function opened(note, key) {
  const [body, signatures = ""] = note.replaceAll("\r\n", "\n").split(/\n\n(.*)/s);
  const [origin, size, digest] = body.split("\n");
  const [, name, keyId, text] = /^([^+]*)\+([0-9a-f]{8})\+(.*)$/s.exec(key) ?? [];
  const kindAndKey = Buffer.from(text ?? "", "base64");
  for (const line of signatures.split("\n")) {
    const [dash, signer, told = ""] = line.split(" ");
    const raw = Buffer.from(told, "base64");
    if (dash !== "\u2014" || signer !== name || name !== origin || raw.subarray(0, 4).toString("hex") !== keyId) continue;
    if (kindAndKey.length !== 33 || kindAndKey[0] !== 1 || raw.length !== 68) continue;
    const made = { key: Buffer.concat([ED25519, kindAndKey.subarray(1)]), format: "der", type: "spki" };
    if (verify(null, `${body}\n`, createPublicKey(made), raw.subarray(4))) {
      return [Number(size), Buffer.from(digest, "base64")];
    }
  }
  throw new Failed("the root is not signed with this key");
}

/** The root that a proof leads to from a leaf; undefined if it is no proof for that place. */
function rootBy(entry, leaf, size, proof) {
  let [found, place, last] = [sha256("\0", entry), leaf, size - 1];
  for (const one of proof.map((hex) => Buffer.from(hex, "hex"))) {
    if (last === 0) return undefined;
    if (place % 2 || place === last) {
      found = sha256("\x01", one, found);
      while (place && place % 2 === 0) [place, last] = [place / 2, Math.floor(last / 2)];
    } else {
      found = sha256("\x01", found, one);
    }
    [place, last] = [Math.floor(place / 2), Math.floor(last / 2)];
  }
  return last === 0 && leaf >= 0 && leaf < size ? found : undefined;
}

/** The one text of a JSON value (RFC 8785). */
function canonical(value) {
  if (Array.isArray(value)) return `[${value.map(canonical).join(",")}]`;
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  return `{${Object.keys(value).sort().map((key) => `${JSON.stringify(key)}:${canonical(value[key])}`).join(",")}}`;
}

/** The text of a file in UTF-8, or in the UTF-16 that PowerShell's `>` writes. */
function content(path) {
  try {
    const read = readFileSync(path);
    return new TextDecoder(read[0] === 0xff && read[1] === 0xfe ? "utf-16le" : "utf-8", { fatal: true }).decode(read);
  } catch (error) {
    throw new Unreadable(`${path}: ${error.code === "ENOENT" ? "No such file or directory" : "no text"}`);
  }
}

/** The JSON in a file. */
function json(path) {
  const text = content(path);
  try {
    return JSON.parse(text);
  } catch {
    throw new Unreadable(`${path}: no JSON`);
  }
}

/** The line about results that somebody kept: the receipt of each, computed anew, must be here. */
function kept(result, task, receipts) {
  const results = [result?.results ?? result].flat();
  for (const { task_id, fencing_token, ok, output, error } of results) {
    if ([task_id, fencing_token, ok, output, error].includes(undefined)) {
      throw new Unreadable("--result: not what `tessera tasks results TASK --json` prints");
    }
    const found = sha256(canonical({ task_id, fencing_token, ok, output, error })).toString("hex");
    if (task_id !== task || !receipts.has(found)) {
      throw new Failed(`the result of ${task_id} under token ${fencing_token} has no receipt here`);
    }
  }
  return `${results.length} results are those that their receipts were given for`;
}

/** Check what is asked; the lines that say what was found. */
function* main(path, asked) {
  const proof = json(path);
  if (!Array.isArray(proof?.receipts) || !proof.signed_root || !proof.public_key) {
    throw new Unreadable(`${path}: not what \`tessera retention proof TASK --json\` prints`);
  }
  const key = asked.key ?? proof.public_key;
  const [size, root] = opened(asked.root === undefined ? proof.signed_root : content(asked.root), key);
  if (size !== proof.size) {
    throw new Failed(`the root is of ${size} leaves, the proof for ${proof.size}: make it with that --root`);
  }
  for (const one of proof.receipts) {
    const entry = `${proof.task_id} ${one.fencing_token} ${one.state} ${one.at} ${one.sha256 ?? "-"}`;
    if (!rootBy(entry, one.leaf, size, one.proof)?.equals(root)) {
      throw new Failed(`leaf ${one.leaf}: its proof does not lead to the root`);
    }
    yield `leaf ${one.leaf} of ${size}: ${entry}`;
  }
  if (asked.result !== undefined) {
    yield kept(json(asked.result), proof.task_id, new Set(proof.receipts.map((one) => one.sha256)));
  }
  yield `signed by ${key}`;
}

try {
  const text = { type: "string" };
  const { values, positionals } = parseArgs({ allowPositionals: true, options: { root: text, key: text, result: text } });
  if (positionals.length !== 1) throw new Unreadable("name one file: node verify_receipt.mjs PROOF");
  for (const line of main(positionals[0], values)) process.stdout.write(`${line}\n`);
} catch (failure) {
  process.exitCode = failure instanceof Failed ? 1 : 2;
  if (failure instanceof Failed) process.stdout.write(`FAILED ${failure.message}\n`);
  else process.stderr.write(`error: ${failure.message}\n`);
}
