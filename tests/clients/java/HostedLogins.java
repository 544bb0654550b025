import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.net.URI;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.security.Provider;
import java.security.Security;
import java.time.Clock;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicInteger;
import javax.security.auth.Subject;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.CallbackHandler;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.spi.LoginModule;
import javax.security.sasl.SaslServer;
import javax.security.sasl.SaslServerFactory;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallback;
import org.apache.kafka.common.security.oauthbearer.internals.secured.BasicOAuthBearerToken;
import software.amazon.awssdk.auth.credentials.AwsBasicCredentials;
import software.amazon.awssdk.auth.credentials.AwsCredentials;
import software.amazon.awssdk.auth.credentials.AwsSessionCredentials;
import software.amazon.awssdk.auth.signer.Aws4Signer;
import software.amazon.awssdk.auth.signer.params.Aws4PresignerParams;
import software.amazon.awssdk.http.SdkHttpFullRequest;
import software.amazon.awssdk.http.SdkHttpMethod;
import software.amazon.awssdk.regions.Region;

/**
 * Lets a broker check the logins of hosted services. It checks an AWS signature by signing the same request
 * with AWS's signer. All keys are dummies.
 */
public final class HostedLogins {
    private static final String REGION = "eu-west-1";
    private static final String SECRET = "dummy/secret+key";
    private static final Map<String, AwsCredentials> KEYS = Map.of(
        "AKIDDUMMY", AwsBasicCredentials.create("AKIDDUMMY", SECRET),
        "AKIDBUSY", AwsBasicCredentials.create("AKIDBUSY", SECRET),
        "ASIADUMMY", AwsSessionCredentials.create("ASIADUMMY", SECRET, "dummy/session+token=="));
    /** How many more logins with AKIDBUSY are refused as a busy MSK broker refuses them. */
    private static final AtomicInteger BUSY = new AtomicInteger(2);
    private static final ObjectMapper JSON = new ObjectMapper();

    /** Returns the access key id if `fields` (with lower-case names) is what AWS's signer yields for `host`. */
    @SuppressWarnings("deprecation") // aws-msk-iam-auth signs with this class.
    private static String verify(String host, Map<String, String> fields) {
        String id = fields.get("x-amz-credential").split("/")[0];
        require(KEYS.containsKey(id));
        Instant at = LocalDateTime
            .parse(fields.get("x-amz-date"), DateTimeFormatter.ofPattern("yyyyMMdd'T'HHmmss'Z'"))
            .toInstant(ZoneOffset.UTC);
        require(Math.abs(at.getEpochSecond() - Instant.now().getEpochSecond()) < 900);
        SdkHttpFullRequest request = SdkHttpFullRequest.builder().method(SdkHttpMethod.GET).protocol("https")
            .host(host).appendRawQueryParameter("Action", "kafka-cluster:Connect").build();
        Aws4PresignerParams params = Aws4PresignerParams.builder().awsCredentials(KEYS.get(id))
            .signingClockOverride(Clock.fixed(at, ZoneOffset.UTC)).expirationTime(at.plusSeconds(900))
            .signingRegion(Region.of(REGION)).signingName("kafka-cluster").build();
        Map<String, String> expected = new TreeMap<>();
        Aws4Signer.create().presign(request, params).rawQueryParameters()
            .forEach((name, values) -> expected.put(name.toLowerCase(Locale.ROOT), values.get(0)));
        require(fields.remove("user-agent") != null && expected.equals(fields));
        return id;
    }

    private static void require(boolean condition) {
        if (!condition) throw new SaslAuthenticationException("[dummy-request]: Access denied");
    }

    private static String decode(String text) {
        return new String(Base64.getUrlDecoder().decode(text), StandardCharsets.UTF_8);
    }

    /** Registers the mechanism AWS_MSK_IAM when the broker loads it. */
    public static final class IamModule implements LoginModule {
        static {
            Provider provider = new Provider("HostedLogins", "1", "AWS_MSK_IAM for tests") { };
            provider.put("SaslServerFactory.AWS_MSK_IAM", IamFactory.class.getName());
            Security.addProvider(provider);
        }

        public void initialize(Subject subject, CallbackHandler handler, Map<String, ?> state, Map<String, ?> options) { }
        public boolean login() { return true; }
        public boolean commit() { return true; }
        public boolean abort() { return false; }
        public boolean logout() { return true; }
    }

    public static final class IamFactory implements SaslServerFactory {
        public SaslServer createSaslServer(String mechanism, String protocol, String host, Map<String, ?> properties, CallbackHandler handler) {
            return new IamServer();
        }

        public String[] getMechanismNames(Map<String, ?> properties) { return new String[] {"AWS_MSK_IAM"}; }
    }

    private static final class IamServer implements SaslServer {
        private String id;

        public byte[] evaluateResponse(byte[] response) {
            Map<String, String> fields = new TreeMap<>();
            try {
                JsonNode payload = JSON.readTree(response);
                payload.fieldNames().forEachRemaining(name -> fields.put(name, payload.get(name).textValue()));
            } catch (IOException error) {
                require(false);
            }
            require("2020_10_22".equals(fields.remove("version")) && "localhost".equals(fields.remove("host")));
            String verified = verify("localhost", fields);
            if (verified.equals("AKIDBUSY") && BUSY.getAndDecrement() > 0) {
                throw new SaslAuthenticationException("[dummy-request]: Too many connects");
            }
            id = verified;
            return "{\"version\":\"2020_10_22\",\"request-id\":\"dummy-request\"}".getBytes(StandardCharsets.UTF_8);
        }

        public String getMechanismName() { return "AWS_MSK_IAM"; }
        public boolean isComplete() { return id != null; }
        public String getAuthorizationID() { return id; }
        public byte[] unwrap(byte[] bytes, int offset, int length) { throw new IllegalStateException(); }
        public byte[] wrap(byte[] bytes, int offset, int length) { throw new IllegalStateException(); }
        public Object getNegotiatedProperty(String name) { return null; }
        public void dispose() { }
    }

    /** Checks OAUTHBEARER tokens in AWS's form and in Google's. */
    public static final class Bearer implements AuthenticateCallbackHandler {
        public void handle(Callback[] callbacks) throws IOException, UnsupportedCallbackException {
            for (Callback callback : callbacks) {
                if (!(callback instanceof OAuthBearerValidatorCallback check)) throw new UnsupportedCallbackException(callback);
                String token = check.tokenValue();
                try {
                    String principal = token.contains(".") ? google(token.split("\\.")) : aws(URI.create(decode(token)));
                    long now = System.currentTimeMillis();
                    check.token(new BasicOAuthBearerToken(token, Set.of(), now + 900_000, principal, now));
                } catch (SaslAuthenticationException refused) {
                    check.error("invalid_token", null, null);
                }
            }
        }

        private static String aws(URI url) {
            String host = "kafka." + REGION + ".amazonaws.com";
            require(url.getScheme().equals("https") && url.getHost().equals(host));
            Map<String, String> fields = new TreeMap<>();
            for (String pair : url.getRawQuery().split("&")) {
                String[] parts = pair.split("=", 2);
                fields.put(parts[0].toLowerCase(Locale.ROOT), URLDecoder.decode(parts[1], StandardCharsets.UTF_8));
            }
            return verify(host, fields);
        }

        private static String google(String[] parts) throws IOException {
            require(parts.length == 3 && decode(parts[2]).equals("ya29.dummy"));
            require(JSON.readTree(decode(parts[0])).equals(JSON.readTree("{\"typ\":\"JWT\",\"alg\":\"GOOG_OAUTH2_TOKEN\"}")));
            JsonNode claims = JSON.readTree(decode(parts[1]));
            long now = Instant.now().getEpochSecond();
            require(claims.path("exp").longValue() > now && Math.abs(claims.path("iat").longValue() - now) < 900);
            require(claims.path("scope").asText().equals("kafka") && claims.path("sub").asText().equals("mirror@example.com"));
            return claims.path("sub").asText();
        }

        public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) { }
        public void close() { }
    }
}
