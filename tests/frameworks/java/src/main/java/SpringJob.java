import java.time.Duration;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.ScanOptions;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.core.script.RedisScript;
import org.springframework.data.redis.listener.PatternTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.data.redis.listener.Topic;

/** Spring Data Redis: the cache manager, the template, scripts and a listener container. */
public final class SpringJob {
    static LettuceConnectionFactory connect() {
        var factory = Check.CLUSTER
                ? new LettuceConnectionFactory(new RedisClusterConfiguration(List.of("127.0.0.1:" + Check.PORT)))
                : new LettuceConnectionFactory(new RedisStandaloneConfiguration("127.0.0.1", Check.PORT));
        factory.afterPropertiesSet();
        return factory;
    }

    static RedisMessageListenerContainer listen(LettuceConnectionFactory factory, Topic topic, Queue<String> heard) {
        var container = new RedisMessageListenerContainer();
        container.setConnectionFactory(factory);
        container.addMessageListener((message, pattern) -> heard.add(new String(message.getBody())), topic);
        container.afterPropertiesSet();
        container.start();
        return container;
    }

    public static void main(String[] arguments) throws Exception {
        var factory = connect();
        var pages = RedisCacheManager.create(factory).getCache("pages");
        Check.same("first", pages.get("home", () -> "first"));
        Check.soon("the cached page", () -> pages.get("home") != null);
        pages.invalidate();
        Check.same(null, pages.get("home"));

        var template = new StringRedisTemplate(factory);
        for (int number = 0; number < 200; number++) template.opsForValue().set("key:" + number, "" + number);
        Check.same(List.of("1", "2"), template.opsForValue().multiGet(List.of("key:1", "key:2")));
        try (var keys = template.scan(ScanOptions.scanOptions().match("key:*").build())) {
            Check.same(200L, keys.stream().distinct().count());
        }
        Check.same(8L, template.execute(RedisScript.of("return redis.call('INCR', KEYS[1])", Long.class), List.of("key:7")));
        Check.same(true, template.opsForValue().setIfAbsent("lock", "mine", Duration.ofMinutes(1)));

        var heard = new LinkedBlockingQueue<String>();
        var container = listen(factory, new PatternTopic("new*"), heard);
        template.convertAndSend("news", "rain");
        Check.same("rain", heard.poll(20, TimeUnit.SECONDS));
        container.destroy();
        factory.destroy();
    }
}
