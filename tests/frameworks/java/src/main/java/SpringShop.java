import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConnection;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.core.script.RedisScript;
import org.springframework.data.redis.listener.ChannelTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;

/** An application with a script, a listener and a cache, all with default settings. See applications/spring.py. */
@EnableCaching
public class SpringShop {
    static final RedisScript<String> RESERVE = RedisScript.of(
            "redis.call('SET', KEYS[1], ARGV[1]) return KEYS[1] .. ' ' .. redis.call('GET', KEYS[1])", String.class);
    static final Set<String> heard = ConcurrentHashMap.newKeySet();
    static int lookups;

    public static class Prices {
        @Cacheable("prices")
        public String of(String item) {
            lookups++;
            return "price of " + item;
        }
    }

    @Bean Prices prices() { return new Prices(); }
    @Bean RedisCacheManager caches(RedisConnectionFactory factory) { return RedisCacheManager.create(factory); }
    @Bean StringRedisTemplate template(RedisConnectionFactory factory) { return new StringRedisTemplate(factory); }

    @Bean LettuceConnectionFactory factory() {
        return new LettuceConnectionFactory(new RedisClusterConfiguration(List.of("127.0.0.1:6379")));
    }

    @Bean RedisMessageListenerContainer listeners(RedisConnectionFactory factory) {
        var container = new RedisMessageListenerContainer();
        container.setConnectionFactory(factory);
        container.addMessageListener((message, pattern) -> heard.add(new String(message.getBody())), new ChannelTopic("news"));
        return container;
    }

    public static void main(String[] arguments) throws Exception {
        var context = new AnnotationConfigApplicationContext(SpringShop.class);
        var template = context.getBean(StringRedisTemplate.class);
        Keyless.answer((verb, first, second) -> switch (verb) {
            case "load" -> template.execute((RedisConnection connection) ->
                    connection.scriptingCommands().scriptLoad(RESERVE.getScriptAsString().getBytes()));
            case "reserve" -> template.execute(RESERVE, List.of(first), second);
            case "price" -> context.getBean(Prices.class).of(first);
            case "lookups" -> lookups;
            case "announce" -> template.convertAndSend("news", first);
            case "heard" -> heard.contains(first);
            default -> Keyless.LACKING;
        });
    }
}
