import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.params.ScanParams;
import redis.clients.jedis.params.SetParams;

/** Jedis: pipelines, transactions, scripts, functions, channels, blocking calls. */
public final class JedisJob {
    static UnifiedJedis connect() {
        HostAndPort server = new HostAndPort("127.0.0.1", Check.PORT);
        return Check.CLUSTER
                ? RedisClusterClient.builder().nodes(Set.of(server)).build()
                : RedisClient.builder().hostAndPort(server).build();
    }

    public static void main(String[] arguments) throws Exception {
        try (UnifiedJedis client = connect()) {
            Check.same("OK", client.set("{j}a", "1", SetParams.setParams().ex(60).nx()));
            Check.same(null, client.set("{j}a", "2", SetParams.setParams().nx()));
            try (var pipeline = client.pipelined()) {
                var sum = pipeline.incrBy("{j}a", 4);
                var all = pipeline.hset("{j}h", Map.of("one", "1", "two", "2"));
                pipeline.sync();
                Check.same(List.of(5L, 2L), List.of(sum.get(), all.get()));
            }
            if (Check.CLUSTER) { // its client has no transactions there
                client.incr("{j}a");
                client.lpush("{j}l", "x", "y");
            } else {
                try (var transaction = client.multi()) {
                    transaction.incr("{j}a");
                    transaction.lpush("{j}l", "x", "y");
                    Check.same(List.of(6L, 2L), transaction.exec());
                }
            }
            String digest = client.scriptLoad("return {KEYS[1], redis.call('GET', KEYS[1])}", "{j}a");
            Check.same(List.of("{j}a", "6"), client.evalsha(digest, List.of("{j}a"), List.of()));
            try {
                client.eval("return redis.error_reply('MINE it is so')", List.of("{j}a"), List.of());
                throw new AssertionError("the error of a script was lost");
            } catch (JedisDataException error) {
                Check.same("MINE it is so", error.getMessage());
            }
            client.functionLoadReplace(
                    "#!lua name=jedis\nredis.register_function('twice', function(keys, args) return args[1] * 2 end)");
            Check.same(42L, client.fcall("twice", List.of("{j}a"), List.of("21")));

            var heard = new LinkedBlockingQueue<String>();
            var ready = new CountDownLatch(2);
            var subscriber = new JedisPubSub() {
                @Override public void onSubscribe(String channel, int count) { ready.countDown(); }
                @Override public void onMessage(String channel, String message) { heard.add(channel + " " + message); }
            };
            var listening = new Thread(() -> client.subscribe(subscriber, "news", "other"));
            listening.start();
            if (!ready.await(20, TimeUnit.SECONDS)) throw new AssertionError("not subscribed");
            client.publish("news", "rain");
            Check.same("news rain", heard.poll(20, TimeUnit.SECONDS));
            subscriber.unsubscribe();
            listening.join(20_000);

            var waiting = new Thread(() -> heard.add(client.blpop(20, "{j}queue").get(1)));
            waiting.start();
            client.rpush("{j}queue", "work");
            Check.same("work", heard.poll(20, TimeUnit.SECONDS));
            int found = 0;
            String cursor = ScanParams.SCAN_POINTER_START;
            do {
                var page = client.scan(cursor, new ScanParams().match("{j}*").count(10));
                found += page.getResult().size();
                cursor = page.getCursor();
            } while (!cursor.equals(ScanParams.SCAN_POINTER_START));
            Check.same(3, found);
        }
    }
}
