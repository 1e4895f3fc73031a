import java.util.LinkedHashSet;
import java.util.List;
import java.util.function.Consumer;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;

class JedisRoles extends Roles {
    private final UnifiedJedis client;

    JedisRoles(boolean asksSentinels, List<String> addresses) {
        var seeds = addresses.stream().map(HostAndPort::from).toList();
        client = asksSentinels
                ? RedisSentinelClient.builder().masterName(MASTER).sentinels(new LinkedHashSet<>(seeds)).build()
                : RedisClient.create(seeds.get(0));
    }

    void pushAndPublish(String key, String text) {
        client.rpush(key, text);
        client.publish(key, text);
    }

    String pop(String key) {
        List<String> job = client.blpop(BLOCK_S, key);
        return job == null ? null : job.get(1);
    }

    void listen(String key, Consumer<String> hear) {
        client.subscribe(new JedisPubSub() {
            @Override
            public void onMessage(String channel, String text) {
                hear.accept(text);
            }
        }, key);
    }
}
