// Checks SNS messages, one a line in a file, with the Java SDK's own verifier.
import com.amazonaws.services.sns.util.SignatureChecker;
import java.net.URI;
import java.nio.file.*;
import java.security.cert.CertificateFactory;

public class Verify {
    public static void main(String[] arguments) throws Exception {
        var certificate = CertificateFactory.getInstance("X.509").generateCertificate(URI.create(arguments[1]).toURL().openStream());
        for (var message : Files.readAllLines(Path.of(arguments[0]))) {
            System.out.println(new SignatureChecker().verifyMessageSignature(message, certificate.getPublicKey()));
        }
    }
}
