import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** The library that the argument names, for keyless.py. */
public abstract class Keyless {
    static final Object LACKING = new Object();
    final LinkedBlockingQueue<String> heard = new LinkedBlockingQueue<>();

    abstract Object call(String verb, String first, String second) throws Exception;

    abstract void close() throws Exception;

    interface Action {
        void run() throws Exception;
    }

    /** For a call without a result. */
    static String done(Action action) throws Exception {
        action.run();
        return "";
    }

    private static Keyless connect(String library) {
        return switch (library) {
            case "lettuce" -> new LettuceKeyless();
            case "spring" -> new SpringKeyless();
            case "jedis" -> new JedisKeyless();
            case "redisson" -> new RedissonKeyless();
            default -> throw new IllegalArgumentException("no such library: " + library);
        };
    }

    public static void main(String[] arguments) throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in));
        Keyless client = null;
        for (String line; (line = lines.readLine()) != null; ) {
            String[] words = (line + "  ").split(" ", -1);
            try {
                Object result = "";
                switch (words[0]) {
                    case "connect" -> {
                        if (client != null) client.close();
                        client = connect(arguments[0]);
                    }
                    case "hear" -> result = client.heard.poll(5, TimeUnit.SECONDS);
                    default -> result = client.call(words[0], words[1], words[2]);
                }
                System.out.println(result == LACKING ? "?" : "+" + result);
            } catch (Exception error) {
                Throwable cause = error;
                while (cause.getCause() != null) cause = cause.getCause();
                System.out.println("-" + cause.toString().replace('\n', ' '));
            }
        }
    }
}
