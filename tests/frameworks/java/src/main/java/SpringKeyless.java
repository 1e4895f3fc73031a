import java.util.ArrayList;
import java.util.List;
import org.springframework.data.redis.connection.RedisConnection;
import org.springframework.data.redis.connection.ReturnType;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.ScanOptions;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.listener.ChannelTopic;
import org.springframework.data.redis.listener.PatternTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.data.redis.listener.Topic;

final class SpringKeyless extends Keyless {
    private final LettuceConnectionFactory factory = SpringJob.connect();
    private final StringRedisTemplate template = new StringRedisTemplate(factory);
    private final RedisConnection connection = factory.getConnection();
    private final List<RedisMessageListenerContainer> containers = new ArrayList<>();

    private String scan(String pattern) {
        try (var keys = template.scan(ScanOptions.scanOptions().match(pattern).build())) {
            return String.join(" ", keys.stream().toList());
        }
    }

    private boolean listen(Topic topic) {
        return containers.add(SpringJob.listen(factory, topic, heard));
    }

    Object call(String verb, String first, String second) throws Exception {
        var scripts = connection.scriptingCommands();
        return switch (verb) {
            case "subscribe" -> listen(new ChannelTopic(first));
            case "psubscribe" -> listen(new PatternTopic(first));
            case "publish" -> template.convertAndSend(first, second);
            case "load" -> scripts.scriptLoad(first.getBytes());
            case "evalsha" -> new String(scripts.<byte[]>evalSha(first, ReturnType.VALUE, 1, second.getBytes()));
            case "exists" -> scripts.scriptExists(first).get(0);
            case "unload" -> done(scripts::scriptFlush);
            case "set" -> done(() -> template.opsForValue().set(first, "x"));
            case "scan" -> scan(first);
            case "keys" -> String.join(" ", template.keys(first));
            case "dbsize" -> connection.serverCommands().dbSize();
            case "flushdb" -> done(connection.serverCommands()::flushDb);
            case "flushall" -> done(connection.serverCommands()::flushAll);
            default -> LACKING;
        };
    }

    void close() throws Exception {
        for (var container : containers) container.destroy();
        connection.close();
        factory.destroy();
    }
}
