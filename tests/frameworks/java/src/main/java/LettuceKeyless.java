import io.lettuce.core.AbstractRedisClient;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScanArgs;
import io.lettuce.core.ScanIterator;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import io.lettuce.core.pubsub.api.sync.RedisPubSubCommands;
import java.util.function.Supplier;

final class LettuceKeyless extends Keyless {
    private final AbstractRedisClient client;
    private final RedisClusterCommands<String, String> commands;
    private final Supplier<StatefulRedisPubSubConnection<String, String>> connectListener;

    LettuceKeyless() {
        var server = RedisURI.create("127.0.0.1", Check.PORT);
        if (Check.CLUSTER) {
            var cluster = RedisClusterClient.create(server);
            client = cluster;
            commands = cluster.connect().sync();
            connectListener = cluster::connectPubSub;
        } else {
            var single = RedisClient.create(server);
            client = single;
            commands = single.connect().sync();
            connectListener = single::connectPubSub;
        }
    }

    private RedisPubSubCommands<String, String> listener() {
        var connection = connectListener.get();
        connection.addListener(new RedisPubSubAdapter<>() {
            @Override public void message(String channel, String text) { heard.add(text); }
            @Override public void message(String pattern, String channel, String text) { heard.add(text); }
            @Override public void smessage(String channel, String text) { heard.add(text); }
        });
        return connection.sync();
    }

    Object call(String verb, String first, String second) throws Exception {
        return switch (verb) {
            case "subscribe" -> done(() -> listener().subscribe(first));
            case "psubscribe" -> done(() -> listener().psubscribe(first));
            case "ssubscribe" -> done(() -> listener().ssubscribe(first));
            case "publish" -> commands.publish(first, second);
            case "spublish" -> commands.spublish(first, second);
            case "load" -> commands.scriptLoad(first);
            case "evalsha" -> commands.evalsha(first, ScriptOutputType.VALUE, second);
            case "exists" -> commands.scriptExists(first).get(0);
            case "unload" -> commands.scriptFlush();
            case "set" -> commands.set(first, "x");
            case "scan" -> String.join(" ", ScanIterator.scan(commands, ScanArgs.Builder.matches(first)).stream().toList());
            case "keys" -> String.join(" ", commands.keys(first));
            case "dbsize" -> commands.dbsize();
            case "flushdb" -> commands.flushdb();
            case "flushall" -> commands.flushall();
            default -> LACKING;
        };
    }

    void close() {
        client.shutdown();
    }
}
