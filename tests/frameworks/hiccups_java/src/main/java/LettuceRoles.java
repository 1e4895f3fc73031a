import io.lettuce.core.RedisClient;
import io.lettuce.core.api.sync.RedisCommands;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import java.util.List;
import java.util.function.Consumer;

class LettuceRoles extends Roles {
    private final RedisClient client;
    private final RedisCommands<String, String> producer;
    private final RedisCommands<String, String> worker;

    LettuceRoles(boolean asksSentinels, List<String> addresses) {
        String hosts = String.join(",", addresses);
        client = RedisClient.create(asksSentinels ? "redis-sentinel://" + hosts + "#" + MASTER : "redis://" + hosts);
        producer = client.connect().sync();
        worker = client.connect().sync();
    }

    void pushAndPublish(String key, String text) {
        producer.rpush(key, text);
        producer.publish(key, text);
    }

    String pop(String key) {
        var job = worker.blpop(BLOCK_S, key);
        return job == null ? null : job.getValueOrElse(null);
    }

    void listen(String key, Consumer<String> hear) throws InterruptedException {
        try (var connection = client.connectPubSub()) {
            connection.addListener(new RedisPubSubAdapter<String, String>() {
                @Override
                public void message(String channel, String text) {
                    hear.accept(text);
                }
            });
            connection.sync().subscribe(key);
            Thread.sleep(Long.MAX_VALUE);
        }
    }
}
