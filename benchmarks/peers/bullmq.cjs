// A BullMQ producer or worker for bullmq.py. Reads one JSON request per line and writes one response per line.
// Usage: bullmq.cjs PORT producer TEXT
//        bullmq.cjs PORT worker CONCURRENCY
const { createInterface } = require("node:readline");
const { Queue, Worker } = require("bullmq");

const [port, role, argument] = process.argv.slice(2);
const connection = { host: "127.0.0.1", port: Number(port) };
// On Linux, this is the clock of Python's time.monotonic().
const now = () => Number(process.hrtime.bigint()) / 1e9;

function producer() {
  const queue = new Queue("q", { connection });
  const payload = (number) => ({ number, sent: now(), text: argument });
  return {
    async enqueue(start, stop) {
      for (let number = start; number < stop; number++) await queue.add("empty", payload(number));
    },
    async enqueue_batch(start, stop) {
      const job = (_, index) => ({ name: "empty", data: payload(start + index) });
      await queue.addBulk(Array.from({ length: stop - start }, job));
    },
    completed: () => queue.getCompletedCount(),
  };
}

function worker() {
  const calls = [];
  const warnings = [];
  let check = () => {};
  const empty = async ({ data }) => {
    calls.push([data.number, data.sent, now()]);
    check();
  };
  new Worker("q", empty, { connection, concurrency: Number(argument) }).on("error", (error) =>
    warnings.push(error.message),
  );
  return {
    wait: (count) =>
      new Promise((resolve) => {
        check = () => calls.length >= count && resolve();
        check();
      }),
    report: () => [calls, warnings],
  };
}

async function main() {
  const operations = { producer, worker }[role]();
  for await (const line of createInterface({ input: process.stdin })) {
    const [name, ...parameters] = JSON.parse(line);
    console.log(JSON.stringify((await operations[name](...parameters)) ?? null));
  }
  process.exit();
}

main();
