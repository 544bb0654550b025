import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Accepts records as a member of a share group, and prints their offsets. It ends at the offset END or after a minute.
 * The arguments are BOOTSTRAP GROUP TOPIC END.
 */
public class ShareWorker {
    public static void main(String[] arguments) {
        Map<String, Object> configs = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1]);
        long end = Long.parseLong(arguments[3]);
        Instant deadline = Instant.now().plusSeconds(60);
        try (var consumer = new KafkaShareConsumer<>(configs, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(arguments[2]));
            long next = 0;
            while (next < end && Instant.now().isBefore(deadline)) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    System.out.println("accepted " + record.offset());
                    next = record.offset() + 1;
                }
                for (var failure : consumer.commitSync().values()) {
                    if (failure.isPresent()) {
                        throw failure.get();
                    }
                }
            }
        }
    }
}
