// ioredis for ../keyless.py. Its manual sends a command for all shards to each of nodes("master").
import { on, once } from "node:events";
import { createInterface } from "node:readline";
import { Cluster } from "ioredis";
import { clustered, ioredis, port, within } from "./server.js";

let client, listener, heard;
const everywhere = (call) => Promise.all((clustered ? client.nodes("master") : [client]).map(call));

function listen(verb, event, name) {
  listener?.disconnect();
  const isSharded = clustered && verb === "ssubscribe";
  listener = isSharded ? new Cluster([{ host: "127.0.0.1", port }], { shardedSubscribers: true }) : ioredis({ db: 0 });
  heard = on(listener, event);
  return listener[verb](name);
}

const calls = {
  async connect() {
    client?.disconnect();
    client = ioredis({ db: 0 });
    await once(client, "ready");
  },
  subscribe: (name) => listen("subscribe", "message", name),
  psubscribe: (name) => listen("psubscribe", "pmessage", name),
  ssubscribe: (name) => listen("ssubscribe", "smessage", name),
  publish: (channel, text) => client.publish(channel, text),
  spublish: (channel, text) => client.spublish(channel, text),
  hear: async () => (await within("a message", heard.next(), 5000)).value.findLast(Boolean),
  load: async (script) => (await everywhere((node) => node.script("LOAD", script)))[0],
  evalsha: (digest, key) => client.evalsha(digest, 1, key),
  exists: async (digest) => (await client.script("EXISTS", digest))[0] === 1,
  unload: () => everywhere((node) => node.script("FLUSH")),
  set: (key) => client.set(key, "x"),
  scan: async (match) => (await everywhere((node) => node.scanStream({ match }).toArray())).flat(2).join(" "),
  keys: async (pattern) => (await everywhere((node) => node.keys(pattern))).flat().join(" "),
  dbsize: async () => (await everywhere((node) => node.dbsize())).reduce((one, other) => one + other),
  flushdb: () => everywhere((node) => node.flushdb()),
  flushall: () => everywhere((node) => node.flushall()),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [verb, ...words] = line.split(" ");
  console.log(await calls[verb](...words).then((result) => `+${result}`, (error) => `-${error}`));
}
