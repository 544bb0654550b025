import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/**
 * Books numbered transfers on accounts, exactly once: BOOTSTRAP STATE_DIRECTORY ID...
 *
 * <p>Each ID is an application that reads ID-in, whose keys are accounts and whose values are
 * numbers. The state of an account lists its numbers, and ID-out gets one record for each booking.
 * The system property streams.KEY overrides the setting KEY.
 */
public final class Ledger {
  private static final String OVERRIDE = "streams.";

  private Ledger() {}

  public static void main(String[] arguments) {
    for (int index = 2; index < arguments.length; index++) {
      var id = arguments[index];
      new KafkaStreams(topology(id), settings(id, arguments[0], arguments[1])).start();
    }
  }

  private static Topology topology(String id) {
    var builder = new StreamsBuilder();
    builder.<String, String>stream(id + "-in")
        // The input is not partitioned by account. A map makes Kafka Streams repartition it.
        .map(KeyValue::pair)
        .groupByKey(Grouped.as("book"))
        .reduce(
            (booked, number) -> booked + "," + number,
            Materialized.<String, String>as(Stores.inMemoryKeyValueStore("book"))
                .withCachingDisabled())
        .toStream()
        .mapValues(booked -> booked.substring(booked.lastIndexOf(',') + 1))
        .to(id + "-out");
    return builder.build();
  }

  private static Properties settings(String id, String bootstrap, String stateDirectory) {
    var settings = new Properties();
    settings.put(StreamsConfig.APPLICATION_ID_CONFIG, id);
    settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrap);
    settings.put(StreamsConfig.STATE_DIR_CONFIG, stateDirectory);
    settings.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
    // Each commit leaves a gap in six partitions, and a busy machine fills only a few in a second.
    settings.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 3000);
    settings.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
    settings.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
    // A purge can make a lagging mirror skip records, and the link then promises nothing.
    settings.put(StreamsConfig.REPARTITION_PURGE_INTERVAL_MS_CONFIG, Long.MAX_VALUE);
    // The default of ten seconds is too short for a busy machine.
    settings.put(StreamsConfig.producerPrefix("transaction.timeout.ms"), 120_000);
    for (var name : System.getProperties().stringPropertyNames()) {
      if (name.startsWith(OVERRIDE)) {
        settings.put(name.substring(OVERRIDE.length()), System.getProperty(name));
      }
    }
    return settings;
  }
}
