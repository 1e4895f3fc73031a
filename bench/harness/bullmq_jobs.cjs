// A BullMQ worker and its producer. For each number on its input, it runs that many jobs and prints `done`.
const { createInterface } = require("node:readline");
const { Queue, Worker } = require("bullmq");
const { Redis } = require("ioredis");

const AT_ONCE = 8;
const settings = () => ({ connection: new Redis(process.env.REDIS_URL, { maxRetriesPerRequest: null }) });
const queue = new Queue("bench", settings());
const worker = new Worker("bench", async (job) => job.data, { ...settings(), concurrency: AT_ONCE });
const waiting = [];
worker.on("completed", () => waiting.shift()());
worker.on("error", (error) => {
  console.error(error.message);
  process.exit(1);
});

async function runJob() {
  const completed = new Promise((resolve) => waiting.push(resolve));
  await queue.add("echo", "v".repeat(200), { removeOnComplete: true });
  await completed;
}

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    for (let left = Number(line); left > 0; left -= AT_ONCE) {
      await Promise.all(Array.from({ length: Math.min(left, AT_ONCE) }, runJob));
    }
    console.log("done");
  }
  process.exit(0);
}

main();
