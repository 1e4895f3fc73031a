// BullMQ under the recipe of docs/use/namespaces.md: a worker starts on a full queue, and loses no job.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const connection = { port: Number(process.env.REDIS_PORT), host: "127.0.0.1", db: 1 };
const admin = new Redis(connection);
const namespaces = ["queue DB 1 EVICT no", "bullmq DB 1 PREFIX bull:work:wait EVICT no MAXMEMORY 1kb"];
for (const line of namespaces) await admin.call("NAMESPACE", "SET", ...line.split(" "));

const queue = new Queue("work", { connection });
let accepted = 0;
let refusals = 0;
async function produce() {
  try {
    for (;;) {
      await queue.add("job", { number: accepted }, { attempts: 2 });
      accepted += 1;
    }
  } catch (error) {
    assert.match(error.message, /quota/);
    refusals += 1;
  }
}

await produce();
const fullCount = accepted;
const done = new Set();
const errors = [];
const worker = new Worker(
  "work",
  async (job) => {
    if (job.data.number % 5 === 0 && job.attemptsMade === 0) throw new Error("not yet");
    await job.updateProgress(50);
    await sleep(5);
    done.add(job.data.number);
    return "r".repeat(2000);
  },
  { connection, concurrency: 2 },
);
worker.on("error", (error) => errors.push(error.message));
try {
  const end = Date.now() + 80_000;
  while ((await queue.getCompletedCount()) < accepted) {
    assert.ok(Date.now() < end, `${done.size} of ${accepted} jobs are done: ${errors[0]}`);
    if (accepted < 2 * fullCount) await produce();
    await sleep(5);
  }
  assert.equal(done.size, accepted);
  console.log(`${accepted} jobs accepted and done, ${refusals} refused; the worker's errors:`, errors);
} finally {
  await worker.close();
  await queue.close();
  for (const line of namespaces) await admin.call("NAMESPACE", "DEL", line.split(" ")[0]);
  admin.disconnect();
}
