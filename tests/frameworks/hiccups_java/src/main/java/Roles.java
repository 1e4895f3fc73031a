import java.util.List;
import java.util.function.Consumer;

/** The library that the first argument names, with its default settings. See lost_machine/roles.py. */
public abstract class Roles {
    static final String MASTER = "mymaster";
    static final int PAUSE_MS = 200;
    static final int BLOCK_S = 2;

    abstract void pushAndPublish(String key, String text);

    /** Returns null after BLOCK_S without a job. */
    abstract String pop(String key) throws InterruptedException;

    /** Blocks for as long as the library keeps the subscription. */
    abstract void listen(String key, Consumer<String> hear) throws InterruptedException;

    interface Step {
        void run() throws InterruptedException;
    }

    static void repeat(String key, Step step) {
        new Thread(() -> {
            while (true) {
                try {
                    Thread.sleep(PAUSE_MS);
                    step.run();
                } catch (RuntimeException | InterruptedException error) {
                    System.err.println(key + " " + error);
                }
            }
        }).start();
    }

    void start(String key) {
        repeat(key, () -> listen(key, text -> System.out.println(key + " subscriber " + text)));
        repeat(key, () -> {
            while (true) {
                String job = pop(key);
                if (job != null) {
                    System.out.println(key + " worker " + job);
                }
            }
        });
        repeat(key, () -> {
            String now = Long.toString(System.currentTimeMillis());
            pushAndPublish(key, now);
            System.out.println(key + " producer " + now);
        });
    }

    public static void main(String[] words) {
        for (int at = 1; at < words.length; at += 3) {
            boolean asksSentinels = words[at + 1].equals("sentinel");
            var addresses = List.of(words[at + 2].split(","));
            Roles roles = switch (words[0]) {
                case "lettuce" -> new LettuceRoles(asksSentinels, addresses);
                case "jedis" -> new JedisRoles(asksSentinels, addresses);
                case "redisson" -> new RedissonRoles(asksSentinels, addresses);
                default -> throw new IllegalArgumentException("no such library: " + words[0]);
            };
            roles.start(words[at]);
        }
    }
}
