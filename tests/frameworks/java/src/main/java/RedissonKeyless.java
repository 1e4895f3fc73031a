import java.util.List;
import org.redisson.Redisson;
import org.redisson.api.RScript;
import org.redisson.api.RedissonClient;
import org.redisson.api.options.KeysScanOptions;
import org.redisson.client.codec.StringCodec;

final class RedissonKeyless extends Keyless {
    private final RedissonClient client = Redisson.create(RedissonJob.config());

    Object call(String verb, String first, String second) throws Exception {
        var scripts = client.getScript(StringCodec.INSTANCE);
        return switch (verb) {
            case "subscribe" -> client.getTopic(first).addListener(String.class, (channel, text) -> heard.add(text));
            case "psubscribe" -> client.getPatternTopic(first).addListener(String.class, (pattern, channel, text) -> heard.add(text));
            case "ssubscribe" -> client.getShardedTopic(first).addListener(String.class, (channel, text) -> heard.add(text));
            case "publish" -> client.getTopic(first).publish(second);
            case "spublish" -> client.getShardedTopic(first).publish(second);
            case "load" -> scripts.scriptLoad(first);
            case "evalsha" -> scripts.evalSha(second, RScript.Mode.READ_WRITE, first, RScript.ReturnType.VALUE, List.of(second));
            case "exists" -> scripts.scriptExists(first).get(0);
            case "unload" -> done(scripts::scriptFlush);
            case "set" -> done(() -> client.getBucket(first).set("x"));
            // It never sends KEYS.
            case "scan", "keys" -> String.join(" ", client.getKeys().getKeys(KeysScanOptions.defaults().pattern(first)));
            case "dbsize" -> client.getKeys().count();
            case "flushdb" -> done(client.getKeys()::flushdb);
            case "flushall" -> done(client.getKeys()::flushall);
            default -> LACKING;
        };
    }

    void close() {
        client.shutdown();
    }
}
