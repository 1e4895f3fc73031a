import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

class RedissonRoles extends Roles {
    private final RedissonClient client;

    RedissonRoles(boolean asksSentinels, List<String> addresses) {
        var config = new Config();
        var urls = addresses.stream().map(each -> "redis://" + each).toArray(String[]::new);
        if (asksSentinels) {
            config.useSentinelServers().setMasterName(MASTER).addSentinelAddress(urls);
        } else {
            config.useSingleServer().setAddress(urls[0]);
        }
        client = Redisson.create(config);
    }

    void pushAndPublish(String key, String text) {
        client.getBlockingQueue(key).add(text);
        client.getTopic(key).publish(text);
    }

    String pop(String key) throws InterruptedException {
        return client.<String>getBlockingQueue(key).poll(BLOCK_S, TimeUnit.SECONDS);
    }

    void listen(String key, Consumer<String> hear) throws InterruptedException {
        client.getTopic(key).addListener(String.class, (channel, text) -> hear.accept(text));
        Thread.sleep(Long.MAX_VALUE);
    }
}
