import java.nio.file.Files;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.Random;
import java.util.UUID;
import org.json.JSONObject;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.jedis.JedisConnectionFactory;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.serializer.RedisSerializer;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.core.context.SecurityContextImpl;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.web.authentication.WebAuthenticationDetails;
import org.springframework.security.web.csrf.DefaultCsrfToken;
import org.springframework.security.web.csrf.HttpSessionCsrfTokenRepository;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;

/** Stores a signed-in user's session for each JSON record in a file, with Spring Session's defaults. Arguments: PORT FILE. */
public final class Sessions {
    private static final Random CHANCE = new Random(1);

    public static void main(String[] arguments) throws Exception {
        var factory = new JedisConnectionFactory(new RedisStandaloneConfiguration("127.0.0.1", Integer.parseInt(arguments[0])));
        factory.afterPropertiesSet();
        var template = new RedisTemplate<String, Object>();
        template.setKeySerializer(RedisSerializer.string());
        template.setHashKeySerializer(RedisSerializer.string());
        template.setConnectionFactory(factory);
        template.afterPropertiesSet();
        var repository = new RedisSessionRepository(template);
        for (String line : Files.readAllLines(Path.of(arguments[1]))) store(repository, new JSONObject(line));
        factory.destroy();
    }

    private static <S extends Session> void store(SessionRepository<S> repository, JSONObject record) {
        var user = User.withUsername(Long.toUnsignedString(CHANCE.nextLong(), 36)).password("").roles("USER").build();
        var login = UsernamePasswordAuthenticationToken.authenticated(user, null, user.getAuthorities());
        var address = "10.%d.%d.%d".formatted(CHANCE.nextInt(256), CHANCE.nextInt(256), CHANCE.nextInt(256));
        login.setDetails(new WebAuthenticationDetails(address, UUID.randomUUID().toString()));
        login.eraseCredentials();
        var token = new DefaultCsrfToken("X-CSRF-TOKEN", "_csrf", UUID.randomUUID().toString());

        S session = repository.createSession();
        session.setAttribute("SPRING_SECURITY_CONTEXT", new SecurityContextImpl(login));
        session.setAttribute(HttpSessionCsrfTokenRepository.class.getName() + ".CSRF_TOKEN", token);
        session.setAttribute("record", new LinkedHashMap<>(record.toMap()));
        repository.save(session);
    }
}
