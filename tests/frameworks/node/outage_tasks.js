// BullMQ for ../applications/outage.py: a worker, or with an argument a producer.
import { mkdir } from "node:fs/promises";
import { Queue, Worker } from "bullmq";

const settings = { connection: { host: "localhost", port: 6379 } };
if (process.argv[2]) {
  const queue = new Queue("work", settings);
  await queue.add("mark", process.argv[2]);
  await queue.close();
} else {
  new Worker("work", (job) => mkdir(job.data, { recursive: true }), settings).on("error", console.error);
}
