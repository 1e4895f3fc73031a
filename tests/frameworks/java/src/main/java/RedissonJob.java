import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.api.options.LocalCachedMapOptions;
import org.redisson.config.Config;

/** Redisson: what it builds of scripts and channels, from locks to delayed queues. */
public final class RedissonJob {
    static Config config() {
        var config = new Config();
        String server = "redis://127.0.0.1:" + Check.PORT;
        if (Check.CLUSTER) config.useClusterServers().addNodeAddress(server);
        else config.useSingleServer().setAddress(server);
        return config;
    }

    public static void main(String[] arguments) throws Exception {
        RedissonClient client = Redisson.create(config());
        RedissonClient other = Redisson.create(config());
        try {
            for (String kind : List.of("plain", "fair", "writes")) exclude(kind, client, other);

            var semaphore = client.getSemaphore("semaphore");
            Check.same(true, semaphore.trySetPermits(2));
            Check.same(List.of(true, true, false), List.of(semaphore.tryAcquire(), semaphore.tryAcquire(), semaphore.tryAcquire()));
            var latch = client.getCountDownLatch("latch");
            latch.trySetCount(2);
            new Thread(() -> { other.getCountDownLatch("latch").countDown(); other.getCountDownLatch("latch").countDown(); }).start();
            Check.same(true, latch.await(20, TimeUnit.SECONDS));

            var limiter = client.getRateLimiter("limiter");
            limiter.trySetRate(RateType.OVERALL, 3, Duration.ofMinutes(1));
            Check.same(List.of(true, false), List.of(limiter.tryAcquire(3), other.getRateLimiter("limiter").tryAcquire()));

            var map = client.getMapCache("map");
            map.put("short", "lived", 300, TimeUnit.MILLISECONDS);
            map.put("long", "lived", 1, TimeUnit.MINUTES);
            Check.soon("the end of an entry", () -> !map.containsKey("short"));
            Check.same("lived", map.get("long"));
            Check.same("lived", map.putIfAbsent("long", "x"));

            var local = client.getLocalCachedMap(LocalCachedMapOptions.<String, String>name("local"));
            var remote = other.getLocalCachedMap(LocalCachedMapOptions.<String, String>name("local"));
            local.put("a", "1");
            Check.same("1", remote.get("a"));
            local.put("a", "2");
            Check.soon("news of another's cache", () -> "2".equals(remote.get("a")));

            var heard = new LinkedBlockingQueue<String>();
            client.getTopic("news").addListener(String.class, (channel, message) -> heard.add(message));
            other.getTopic("news").publish("rain");
            Check.same("rain", heard.poll(20, TimeUnit.SECONDS));

            var queue = client.<String>getBlockingQueue("queue");
            new Thread(() -> other.getBlockingQueue("queue").add("work")).start();
            Check.same("work", queue.poll(20, TimeUnit.SECONDS));

            var sorted = client.getScoredSortedSet("scores");
            for (int number = 0; number < 10; number++) sorted.add(number, "m" + number);
            Check.same(9, sorted.revRank("m0"));
            var filter = client.<String>getBloomFilter("bloom");
            filter.tryInit(1000, 0.01);
            filter.add("there");
            Check.same(true, filter.contains("there"));
            var batch = client.createBatch();
            for (int number = 0; number < 100; number++) batch.getBucket("bucket:" + number).setAsync(number);
            Check.same(100, batch.execute().getResponses().size());
            Check.same(100L, client.getKeys().deleteByPattern("bucket:*"));
        } finally {
            client.shutdown();
            other.shutdown();
        }
    }

    private static RLock lock(String kind, RedissonClient client) {
        return switch (kind) {
            case "fair" -> client.getFairLock("fair");
            case "writes" -> client.getReadWriteLock("writes").writeLock();
            default -> client.getLock("plain");
        };
    }

    /** Eight threads of two clients, and never two of them inside. */
    private static void exclude(String kind, RedissonClient... clients) throws Exception {
        var inside = new AtomicInteger();
        var entered = new AtomicInteger();
        var pool = Executors.newFixedThreadPool(8);
        var start = new CountDownLatch(1);
        List<Future<?>> futures = new ArrayList<>();
        for (int thread = 0; thread < 8; thread++) {
            RLock lock = lock(kind, clients[thread % clients.length]);
            futures.add(pool.submit(() -> {
                start.await();
                for (int turn = 0; turn < 10; turn++) {
                    lock.lock();
                    try {
                        Check.same(1, inside.incrementAndGet());
                        entered.incrementAndGet();
                        Thread.sleep(1);
                        inside.decrementAndGet();
                    } finally {
                        lock.unlock();
                    }
                }
                return null;
            }));
        }
        start.countDown();
        for (Future<?> future : futures) future.get(60, TimeUnit.SECONDS);
        pool.shutdown();
        Check.same(80, entered.get());
    }
}
