import io.lettuce.core.AbstractRedisClient;
import io.lettuce.core.LettuceFutures;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisFuture;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.TrackingArgs;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.async.RedisClusterAsyncCommands;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import io.lettuce.core.support.caching.CacheAccessor;
import io.lettuce.core.support.caching.ClientSideCaching;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** Lettuce: asynchronous calls over one connection, scripts, channels, transactions, client-side caching. */
public final class LettuceJob {
    public static void main(String[] arguments) throws Exception {
        RedisURI server = RedisURI.create("127.0.0.1", Check.PORT);
        AbstractRedisClient closing;
        StatefulRedisPubSubConnection<String, String> messages;
        if (Check.CLUSTER) {
            var client = RedisClusterClient.create(server);
            client.setOptions(ClusterClientOptions.builder()
                    .topologyRefreshOptions(ClusterTopologyRefreshOptions.builder().enableAllAdaptiveRefreshTriggers()
                            .enablePeriodicRefresh(Duration.ofSeconds(1)).build()).build());
            var connection = client.connect();
            use(connection.sync(), connection.async());
            messages = client.connectPubSub();
            closing = client;
        } else {
            var client = RedisClient.create(server);
            var connection = client.connect();
            use(connection.sync(), connection.async());
            var commands = connection.sync();
            commands.multi();
            commands.incr("{l}n");
            commands.set("{l}a", "2");
            Check.same(List.of(201L, "OK"), commands.exec().stream().toList());
            var local = new HashMap<String, String>();
            var cache = ClientSideCaching.enable(CacheAccessor.forMap(local), client.connect(), TrackingArgs.Builder.enabled());
            Check.same("2", cache.get("{l}a"));
            commands.set("{l}a", "3");
            Check.soon("an invalidation", () -> !local.containsKey("{l}a"));
            Check.same("3", cache.get("{l}a"));
            messages = client.connectPubSub();
            closing = client;
        }
        var heard = new LinkedBlockingQueue<String>();
        messages.addListener(new RedisPubSubAdapter<>() {
            @Override public void message(String channel, String message) { heard.add(channel + " " + message); }
            @Override public void message(String pattern, String channel, String message) { heard.add(pattern + " " + message); }
        });
        messages.sync().subscribe("news");
        messages.sync().psubscribe("new*");
        messages.async().publish("news", "rain");
        Check.same("news rain", heard.poll(20, TimeUnit.SECONDS));
        Check.same("new* rain", heard.poll(20, TimeUnit.SECONDS));
        closing.shutdown(0, 2, TimeUnit.SECONDS);
    }

    private static void use(RedisClusterCommands<String, String> commands, RedisClusterAsyncCommands<String, String> async) {
        List<RedisFuture<?>> futures = new ArrayList<>();
        for (int number = 0; number < 1000; number++) futures.add(async.set("key:" + number, "value " + number));
        for (int number = 0; number < 200; number++) futures.add(async.incr("{l}n"));
        if (!LettuceFutures.awaitAll(Duration.ofSeconds(20), futures.toArray(new RedisFuture[0]))) throw new AssertionError("too long");
        Check.same("value 999", commands.get("key:999"));
        Check.same(3, commands.mget("key:1", "key:2", "nothing").size());
        if (!"yes".equals(System.getenv("REDIS_FULL"))) Check.same(1003L, commands.dbsize() + 2);
        String digest = commands.scriptLoad("return {KEYS[1], ARGV[1]}");
        List<Object> reply = commands.evalsha(digest, ScriptOutputType.MULTI, new String[] {"{l}a"}, "x");
        Check.same(List.of("{l}a", "x"), reply);
        Check.same(true, commands.eval("return redis.call('GET', KEYS[1]) == '200'", ScriptOutputType.BOOLEAN, new String[] {"{l}n"}));
    }
}
