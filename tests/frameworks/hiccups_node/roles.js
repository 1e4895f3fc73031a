// ioredis or node-redis, as the first argument says, with default settings. See lost_machine/roles.py.
import { fork } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";

const PAUSE_MS = 200;
const BLOCK_S = 2;

async function ioredis(key, mode, seeds) {
  const { Redis } = await import("ioredis");
  const client = new Redis(mode === "sentinel" ? { name: "mymaster", sentinels: [...seeds] } : seeds[0]);
  client.on("error", (error) => console.error(key, String(error)));
  return {
    push: (text) => client.rpush(key, text),
    publish: (text) => client.publish(key, text),
    pop: async () => (await client.blpop(key, BLOCK_S))?.[1],
    subscribe: (hear) => client.on("message", (_, text) => hear(text)).subscribe(key),
  };
}

async function nodeRedis(key, mode, seeds) {
  const { createClient, createSentinel } = await import("redis");
  const client =
    mode === "sentinel"
      ? createSentinel({ name: "mymaster", sentinelRootNodes: [...seeds] })
      : createClient({ socket: seeds[0] });
  await client.on("error", (error) => console.error(key, String(error))).connect();
  return {
    push: (text) => client.rPush(key, text),
    publish: (text) => client.publish(key, text),
    pop: async () => (await client.blPop(key, BLOCK_S))?.element,
    subscribe: (hear) => client.subscribe(key, hear),
  };
}

async function repeat(key, step) {
  for (;;) {
    await step().catch((error) => console.error(key, String(error)));
    await sleep(PAUSE_MS);
  }
}

async function start(connect, key, mode, addresses) {
  const seeds = addresses
    .split(",")
    .map((each) => each.split(":"))
    .map(([host, port]) => ({ host, port: Number(port) }));

  const subscriber = await connect(key, mode, seeds);
  await subscriber.subscribe((text) => console.log(key, "subscriber", text));

  const worker = await connect(key, mode, seeds);
  repeat(key, async () => {
    for (;;) {
      const job = await worker.pop();
      if (job) console.log(key, "worker", job);
    }
  });

  const producer = await connect(key, mode, seeds);
  repeat(key, async () => {
    const now = String(Date.now());
    await producer.push(now);
    await producer.publish(now);
    console.log(key, "producer", now);
  });
}

const [library, ...words] = process.argv.slice(2);
if (words.length === 3) {
  await start(library === "ioredis" ? ioredis : nodeRedis, ...words);
} else {
  // A process for each key, so that a client which blocks its event loop delays no other.
  while (words.length) fork(process.argv[1], [library, ...words.splice(0, 3)]);
}
