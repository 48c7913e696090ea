// Usage: bullmq.cjs PORT fill JOBS BRIEF
//        bullmq.cjs PORT work CONCURRENCY OUTPUT SECONDS   (prints jobs per second)
const { Queue, Worker } = require("bullmq");

const [port, mode, number, text, seconds] = process.argv.slice(2);
const connection = { host: "127.0.0.1", port: Number(port) };
const value = JSON.parse(text);

async function fill() {
  const queue = new Queue("jobs", { connection });
  for (let added = 0; added < Number(number); added += 1000) {
    await queue.addBulk(Array.from({ length: 1000 }, () => ({ name: "job", data: value })));
  }
  await queue.close();
}

function work() {
  let done = 0;
  const worker = new Worker("jobs", async () => value, { connection, concurrency: Number(number) });
  worker.on("completed", () => (done += 1));
  worker.once("completed", () =>
    setTimeout(() => process.stdout.write(`${done / seconds}\n`, () => process.exit()), seconds * 1000),
  );
}

mode === "fill" ? fill() : work();
