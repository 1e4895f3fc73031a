// ioredis with its default settings. As in a web server, no caller waits for another.
// See chaos/hiccups/library.py.
import { once } from "node:events";
import Redis from "ioredis";

const EVERY_MS = 100;

const [mode, addresses, ...keys] = process.argv.slice(2);
const client = mode === "cluster" ? new Redis.Cluster(addresses.split(",")) : new Redis(addresses);
client.on("error", (error) => console.error(error.message));

async function push(key, shard, number) {
  console.log(`begin ${shard} ${number}`);
  try {
    await client.rpush(key, number);
    console.log(`ok ${shard} ${number}`);
  } catch (error) {
    // After its last attempt, Cluster quotes the server's error in one of its own.
    const failure = String(error).includes("ReplyError") ? "error" : "closed";
    console.log(`${failure} ${shard} ${number} ${error.message.replaceAll("\n", " ")}`);
  }
}

const pushes = [];
let number = 0;
const timer = setInterval(() => {
  pushes.push(...keys.map((key, shard) => push(key, shard, number)));
  number += 1;
}, EVERY_MS);

await once(process.stdin.resume(), "end");
clearInterval(timer);
await Promise.all(pushes);
process.stdout.write("", () => process.exit(0));
