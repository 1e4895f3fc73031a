// StackExchange.Redis for ../keyless.py. It finds out by itself whether the server is a cluster.
using System.Collections.Concurrent;
using StackExchange.Redis;

ConnectionMultiplexer client = null;
var heard = new BlockingCollection<string>();

// Its manual sends a command for all shards to each server that is no replica.
List<IServer> Primaries() => client.GetServers().Where(server => !server.IsReplica).ToList();

string Done(Action action)
{
    action();
    return "";
}

string Listen(RedisChannel channel) => Done(() => client.GetSubscriber().Subscribe(channel, (_, text) => heard.Add(text)));

object Call(string verb, string first, string second) => verb switch
{
    "connect" => Done(() =>
    {
        client?.Dispose();
        client = ConnectionMultiplexer.Connect($"127.0.0.1:{Environment.GetEnvironmentVariable("REDIS_PORT")},allowAdmin=true");
    }),
    "subscribe" => Listen(RedisChannel.Literal(first)),
    "psubscribe" => Listen(RedisChannel.Pattern(first)),
    "ssubscribe" => Listen(RedisChannel.Sharded(first)),
    "publish" => client.GetSubscriber().Publish(RedisChannel.Literal(first), second),
    "spublish" => client.GetSubscriber().Publish(RedisChannel.Sharded(first), second),
    "hear" => heard.TryTake(out var text, 5000) ? text : "nothing",
    "load" => Primaries().Select(server => Convert.ToHexStringLower(server.ScriptLoad(first))).Distinct().Single(),
    "evalsha" => client.GetDatabase().ScriptEvaluate(Convert.FromHexString(first), [second]),
    "exists" => Primaries().All(server => server.ScriptExists(Convert.FromHexString(first))) ? "true" : "false",
    "unload" => Done(() => Primaries().ForEach(server => server.ScriptFlush())),
    "set" => client.GetDatabase().StringSet(first, "x"),
    // It chooses between SCAN and KEYS by itself.
    "scan" or "keys" => string.Join(" ", Primaries().SelectMany(server => server.Keys(pattern: first, pageSize: 10))),
    "dbsize" => Primaries().Sum(server => server.DatabaseSize()),
    "flushdb" => Done(() => Primaries().ForEach(server => server.FlushDatabase())),
    "flushall" => Done(() => Primaries().ForEach(server => server.FlushAllDatabases())),
    _ => throw new ArgumentException(verb),
};

while (Console.ReadLine() is { } line)
{
    var words = $"{line}  ".Split(' ');
    try
    {
        Console.WriteLine($"+{Call(words[0], words[1], words[2])}");
    }
    catch (Exception error)
    {
        Console.WriteLine($"-{error.GetType().Name}: {error.Message.ReplaceLineEndings(" ")}");
    }
}
