// node-redis: scripts and functions as methods, pooled blocking calls, channels, client-side caching, transactions.
import assert from "node:assert/strict";
import { WatchError, defineScript } from "redis";
import { clustered, nodeRedis, within } from "./server.js";

const add = defineScript({
  NUMBER_OF_KEYS: 1,
  FIRST_KEY_INDEX: 1,
  SCRIPT: `return redis.call("INCRBY", KEYS[1], ARGV[1])`,
  parseCommand(parser, key, count) {
    parser.pushKey(key);
    parser.push(String(count));
  },
  transformReply: (reply) => reply,
});

for (const RESP of [2, 3]) {
  const client = await nodeRedis({ RESP, ...(clustered ? {} : { scripts: { add } }) });
  await client.set("{node}a", "1", { expiration: { type: "EX", value: 60 } });
  assert.equal(await client.get("{node}a"), "1");
  if (!clustered) assert.equal(await client.add("{node}a", 4), 5);
  assert.equal(await client.eval("return redis.call('INCRBY', KEYS[1], ARGV[1])", { keys: ["{node}b"], arguments: ["4"] }), RESP * 4 - 4);
  const [added, all] = await client.multi().hSet("{node}h", { one: "1" }).hGetAll("{node}h").exec();
  assert.deepEqual([added, { ...all }], [RESP === 2 ? 1 : 0, { one: "1" }]);

  const subscriber = await nodeRedis({ RESP });
  const heard = new Promise((resolve) => subscriber.subscribe("news", (message, channel) => resolve([channel, message])).then(() => client.publish("news", "rain")));
  assert.deepEqual(await within("a message", heard), ["news", "rain"]);
  const matched = new Promise((resolve) => subscriber.pSubscribe("new*", (message, channel) => resolve([channel, message])).then(() => client.publish("newer", "sun")));
  assert.deepEqual(await within("a message for a pattern", matched), ["newer", "sun"]);
  const sharded = new Promise((resolve) => subscriber.sSubscribe("shard", (message, channel) => resolve([channel, message])).then(() => client.sPublish("shard", "x")));
  assert.deepEqual(await within("a message of a shard", sharded), ["shard", "x"]);

  if (!clustered) {
    const watcher = await nodeRedis({ RESP });
    await watcher.watch("{node}a");
    await client.set("{node}a", "2");
    await assert.rejects(watcher.multi().set("{node}a", "3").exec(), WatchError);
    watcher.destroy();
    let found = 0;
    for await (const keys of client.scanIterator({ MATCH: "{node}*" })) found += keys.length;
    assert.equal(found, 3);
    if (RESP === 3) {
      const caching = await nodeRedis({ RESP, clientSideCache: { ttl: 0, maxEntries: 0 } });
      assert.equal(await caching.get("{node}a"), "2");
      await client.set("{node}a", "9");
      const end = Date.now() + 10_000;
      while ((await caching.get("{node}a")) !== "9") {
        assert(Date.now() < end, "the cached value stayed");
        await new Promise((resolve) => setTimeout(resolve, 5));
      }
      caching.destroy();
    }
  }
  subscriber.destroy();
  await client.close(); // the last message may have arrived before the reply to its SPUBLISH
}
