import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import org.redisson.Redisson;
import org.redisson.api.BatchOptions;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Takes a lock for each line of its input, and prints the outcome. locks.py disturbs the cluster meanwhile. */
public final class RedissonLocks {
    public static void main(String[] arguments) throws Exception {
        var config = new Config();
        String server = "redis://127.0.0.1:" + Check.PORT;
        if (Check.CLUSTER) config.useClusterServers().setTimeout(30_000).addNodeAddress(server);
        else config.useSingleServer().setTimeout(30_000).setAddress(server);
        RedissonClient client = Redisson.create(config);
        try (var input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line; (line = input.readLine()) != null; ) {
                String[] words = line.split(" ");
                System.out.println(switch (words[0]) {
                    case "lock" -> lock(client, words[1]);
                    case "count" -> client.getAtomicLong(words[1]).incrementAndGet();
                    default -> copies(client, words[1]);
                });
            }
        } finally {
            client.shutdown();
        }
    }

    /** Redisson's own lock. Returns 1 if it was free, and is free again. */
    private static int lock(RedissonClient client, String name) {
        var lock = client.getLock(name);
        if (!lock.tryLock()) return 0;
        lock.unlock();
        return lock.isLocked() ? 0 : 1;
    }

    /** SET NX and WAIT. Returns the replicas that have the key. */
    private static int copies(RedissonClient client, String name) {
        var batch = client.createBatch(BatchOptions.defaults().sync(1, Duration.ofSeconds(25)));
        batch.getBucket(name).setIfAbsentAsync("mine");
        var result = batch.execute();
        Check.same(true, result.getResponses().get(0));
        return result.getSyncedSlaves();
    }
}
