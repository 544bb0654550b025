import java.io.FileInputStream;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.Properties;

/** Prints one property of each file in base64, as Kafka's tools load it. The arguments are KEY FILE... */
public class ReadProperty {
    public static void main(String[] arguments) throws Exception {
        for (int index = 1; index < arguments.length; index++) {
            Properties properties = new Properties();
            try (InputStream file = new FileInputStream(arguments[index])) {
                properties.load(file);
            }
            byte[] value = properties.getProperty(arguments[0]).trim().getBytes(StandardCharsets.UTF_8);
            System.out.println(Base64.getEncoder().encodeToString(value));
        }
    }
}
