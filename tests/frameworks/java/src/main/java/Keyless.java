import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** The library that the argument names, for keyless.py. */
public abstract class Keyless {
    static final Object LACKING = new Object();
    private static Keyless current;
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

    interface Calls {
        Object call(String verb, String first, String second) throws Exception;
    }

    /** Makes the call of each line, and answers with a line. */
    static void answer(Calls calls) throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            String[] words = (line + "  ").split(" ", -1);
            try {
                Object result = calls.call(words[0], words[1], words[2]);
                System.out.println(result == LACKING ? "?" : "+" + result);
            } catch (Exception error) {
                Throwable cause = error;
                while (cause.getCause() != null) cause = cause.getCause();
                System.out.println("-" + cause.toString().replace('\n', ' '));
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        answer((verb, first, second) -> switch (verb) {
            case "connect" -> done(() -> {
                if (current != null) current.close();
                current = connect(arguments[0]);
            });
            case "hear" -> current.heard.poll(5, TimeUnit.SECONDS);
            default -> current.call(verb, first, second);
        });
    }
}
