// Verify that a signed Merkle tree includes a removed task's receipts (hashes of its results).
//
//     node verify_receipt.mjs PROOF [--root ROOT] [--key KEY] [--result RESULT]
//
// PROOF   A file with the output of `tessera retention proof TASK --json`.
// ROOT    A file with the saved output of `tessera retention root`. The proof must be for that root, so pass
//         the same --root to `tessera retention proof`.
// KEY     The public key that the store's owner published. Default: the key in PROOF.
// RESULT  A file with the saved output of `tessera tasks results TASK --json`. Each result in it must match a
//         receipt in PROOF.
//
// Requires only Node. Exits 0 if the proof is valid, 1 if it is not (see the line that starts with FAILED),
// and 2 if the input cannot be read (see the line that starts with error).
//
// A leaf is the SHA-256 of a zero byte and five space-separated fields: task, token, state, time and receipt.
// The tree follows RFC 9162. A signed root has three lines (the tree's name, size and root hash), an empty
// line, and an Ed25519 signature (RFC 8032) of the three lines.

import { createHash, createPublicKey, verify } from "node:crypto";
import { readFileSync } from "node:fs";
import { parseArgs } from "node:util";

class Failed extends Error {}
class Unreadable extends Error {}

const ED25519 = Buffer.from("302a300506032b6570032100", "hex"); // DER prefix of a 32-byte public key
const sha256 = (...parts) => parts.reduce((hash, part) => hash.update(part), createHash("sha256")).digest();

/** Verify a signed root's signature, and return its size and hash. */
function verifiedRoot(note, key) {
  const [body, signatures = ""] = note.replaceAll("\r\n", "\n").split(/\n\n(.*)/s);
  const [origin, size, digest] = body.split("\n");
  const [, name, keyId, text] = /^([^+]*)\+([0-9a-f]{8})\+(.*)$/s.exec(key) ?? [];
  const kindAndKey = Buffer.from(text ?? "", "base64");
  for (const line of signatures.split("\n")) {
    const [dash, signer, encoded = ""] = line.split(" ");
    const raw = Buffer.from(encoded, "base64");
    if (dash !== "\u2014" || signer !== name || name !== origin || raw.subarray(0, 4).toString("hex") !== keyId) continue;
    if (kindAndKey.length !== 33 || kindAndKey[0] !== 1 || raw.length !== 68) continue;
    const publicKey = { key: Buffer.concat([ED25519, kindAndKey.subarray(1)]), format: "der", type: "spki" };
    if (verify(null, `${body}\n`, createPublicKey(publicKey), raw.subarray(4))) {
      return [Number(size), Buffer.from(digest, "base64")];
    }
  }
  throw new Failed("the root's signature does not match the public key");
}

/** Return the root computed from a leaf and its proof, or undefined if the proof does not fit the leaf's index. */
function rootFromProof(entry, leaf, size, proof) {
  let [node, index, last] = [sha256("\0", entry), leaf, size - 1];
  for (const sibling of proof.map((hex) => Buffer.from(hex, "hex"))) {
    if (last === 0) return undefined;
    if (index % 2 || index === last) {
      node = sha256("\x01", sibling, node);
      while (index && index % 2 === 0) [index, last] = [index / 2, Math.floor(last / 2)];
    } else {
      node = sha256("\x01", node, sibling);
    }
    [index, last] = [Math.floor(index / 2), Math.floor(last / 2)];
  }
  return last === 0 && leaf >= 0 && leaf < size ? node : undefined;
}

/** Serialize a value as canonical JSON (RFC 8785). */
function canonical(value) {
  if (Array.isArray(value)) return `[${value.map(canonical).join(",")}]`;
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  return `{${Object.keys(value).sort().map((key) => `${JSON.stringify(key)}:${canonical(value[key])}`).join(",")}}`;
}

/** Read a text file in UTF-8, or in the UTF-16 that PowerShell's `>` writes. */
function readText(path) {
  try {
    const read = readFileSync(path);
    return new TextDecoder(read[0] === 0xff && read[1] === 0xfe ? "utf-16le" : "utf-8", { fatal: true }).decode(read);
  } catch (error) {
    throw new Unreadable(`${path}: ${error.code === "ENOENT" ? "No such file or directory" : "not a text file"}`);
  }
}

/** Read a JSON file. */
function readJson(path) {
  const text = readText(path);
  try {
    return JSON.parse(text);
  } catch {
    throw new Unreadable(`${path}: not valid JSON`);
  }
}

/** Recompute the receipt of each saved result and check that it is in the proof. Return a summary line. */
function checkResults(result, task, receipts) {
  const results = [result?.results ?? result].flat();
  for (const { task_id, fencing_token, ok, output, error } of results) {
    if ([task_id, fencing_token, ok, output, error].includes(undefined)) {
      throw new Unreadable("--result: not the output of `tessera tasks results --json`");
    }
    const found = sha256(canonical({ task_id, fencing_token, ok, output, error })).toString("hex");
    if (task_id !== task || !receipts.has(found)) {
      throw new Failed(
        `the result of ${task_id} (fencing token ${fencing_token}) matches no ` +
          "receipt in the proof: the result was altered, or the proof is for another task",
      );
    }
  }
  return `${results.length} results match their receipts`;
}

/** Run the requested checks, and yield a line of output for each that passes. */
function* main(path, options) {
  const proof = readJson(path);
  if (!Array.isArray(proof?.receipts) || !proof.signed_root || !proof.public_key) {
    throw new Unreadable(`${path}: not the output of \`tessera retention proof --json\``);
  }
  const key = options.key ?? proof.public_key;
  const [size, root] = verifiedRoot(options.root === undefined ? proof.signed_root : readText(options.root), key);
  if (size !== proof.size) {
    throw new Failed(
      `the root is for a log of ${size} receipts, but the proof is for a log of ${proof.size}: ` +
        "create a new proof with `tessera retention proof TASK --json --root ROOT`",
    );
  }
  for (const receipt of proof.receipts) {
    const entry = `${proof.task_id} ${receipt.fencing_token} ${receipt.state} ${receipt.at} ${receipt.sha256 ?? "-"}`;
    if (!rootFromProof(entry, receipt.leaf, size, receipt.proof)?.equals(root)) {
      throw new Failed(
        `leaf ${receipt.leaf}: this receipt does not match the signed root hash. ` +
          "The proof was altered, or the root is from another store",
      );
    }
    yield `leaf ${receipt.leaf} of ${size}: ${entry}`;
  }
  if (options.result !== undefined) {
    yield checkResults(readJson(options.result), proof.task_id, new Set(proof.receipts.map((receipt) => receipt.sha256)));
  }
  yield `signed by ${key}`;
}

try {
  const text = { type: "string" };
  const { values, positionals } = parseArgs({ allowPositionals: true, options: { root: text, key: text, result: text } });
  if (positionals.length !== 1) throw new Unreadable("expected one file: node verify_receipt.mjs PROOF");
  for (const line of main(positionals[0], values)) process.stdout.write(`${line}\n`);
} catch (failure) {
  process.exitCode = failure instanceof Failed ? 1 : 2;
  if (failure instanceof Failed) process.stdout.write(`FAILED ${failure.message}\n`);
  else process.stderr.write(`error: ${failure.message}\n`);
}
