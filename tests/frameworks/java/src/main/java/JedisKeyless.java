import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.JedisShardedPubSub;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.UnifiedJedis;

final class JedisKeyless extends Keyless {
    private final UnifiedJedis client = JedisJob.connect();
    private final List<Runnable> endings = new ArrayList<>();
    private volatile CompletableFuture<Runnable> subscribed; // gives the means to end the subscription

    private final class Listener extends JedisPubSub {
        @Override public void onSubscribe(String channel, int count) { subscribed.complete(this::unsubscribe); }
        @Override public void onPSubscribe(String pattern, int count) { subscribed.complete(this::punsubscribe); }
        @Override public void onMessage(String channel, String text) { heard.add(text); }
        @Override public void onPMessage(String pattern, String channel, String text) { heard.add(text); }
    }

    private final class ShardListener extends JedisShardedPubSub {
        @Override public void onSSubscribe(String channel, int count) { subscribed.complete(this::sunsubscribe); }
        @Override public void onSMessage(String channel, String text) { heard.add(text); }
    }

    private boolean listen(Runnable blocking) throws Exception {
        var result = subscribed = new CompletableFuture<>();
        var thread = new Thread(blocking);
        thread.setUncaughtExceptionHandler((ended, error) -> {
            if (!result.completeExceptionally(error)) error.printStackTrace();
        });
        thread.start();
        return endings.add(result.get(20, TimeUnit.SECONDS));
    }

    Object call(String verb, String first, String second) throws Exception {
        return switch (verb) {
            case "subscribe" -> listen(() -> client.subscribe(new Listener(), first));
            case "psubscribe" -> listen(() -> client.psubscribe(new Listener(), first));
            case "ssubscribe" -> client instanceof RedisClusterClient cluster
                    ? listen(() -> cluster.ssubscribe(new ShardListener(), first)) : LACKING;
            case "publish" -> client.publish(first, second);
            case "spublish" -> ((RedisClusterClient) client).spublish(first, second);
            case "load" -> client.scriptLoad(first);
            case "evalsha" -> client.evalsha(first, 1, second);
            case "exists" -> client.scriptExists(List.of(first)).get(0);
            case "unload" -> client.scriptFlush();
            case "set" -> client.set(first, "x");
            // It scans the replicas too, so it repeats each key at Redis Cluster as well.
            case "scan" -> String.join(" ", client.scanIteration(10, first).collect(Check.CLUSTER ? new HashSet<>() : new ArrayList<>()));
            case "keys" -> String.join(" ", client.keys(first));
            case "dbsize" -> client.dbSize();
            case "flushdb" -> client.flushDB();
            case "flushall" -> client.flushAll();
            default -> LACKING;
        };
    }

    void close() {
        endings.forEach(Runnable::run);
        client.close();
    }
}
