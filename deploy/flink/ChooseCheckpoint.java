import java.io.DataInputStream;
import java.io.File;
import java.io.FileInputStream;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import org.apache.flink.configuration.GlobalConfiguration;
import org.apache.flink.connector.kafka.source.split.KafkaPartitionSplit;
import org.apache.flink.connector.kafka.source.split.KafkaPartitionSplitSerializer;
import org.apache.flink.core.fs.FileSystem;
import org.apache.flink.core.fs.Path;
import org.apache.flink.core.io.SimpleVersionedSerialization;
import org.apache.flink.core.plugin.PluginUtils;
import org.apache.flink.runtime.checkpoint.Checkpoints;
import org.apache.flink.runtime.checkpoint.metadata.CheckpointMetadata;
import org.apache.flink.runtime.state.OperatorStateHandle;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints the newest checkpoint of a Flink job that fits a failover. It changes nothing. See docs/flink.md. */
public final class ChooseCheckpoint {
    private static final String USAGE = "ENDS_FILE JOB_CHECKPOINT_DIRECTORY [RECEIPTS_TOPIC CLIENT_PROPERTIES]";
    private static final Duration READ_LIMIT = Duration.ofMinutes(2);

    /** The mirrored records end at {@code offset}. The failover has left none out below {@code intactBelow}. */
    private record End(long offset, long intactBelow) {}

    private record Receipt(String job, long checkpoint, String subtask) {}

    /** A receipt after a left-out one is not intact, because an earlier transaction of its subtask may be missing. */
    private record Receipts(Set<Receipt> intact, long newestCheckpoint) {}

    private ChooseCheckpoint() {}

    public static void main(String[] arguments) throws IOException {
        require(arguments.length == 2 || arguments.length == 4, "the arguments are " + USAGE);
        var configuration = GlobalConfiguration.loadConfiguration();
        FileSystem.initialize(configuration, PluginUtils.createPluginManagerFromRootFolder(configuration));
        JsonNode result = new ObjectMapper().readTree(new File(arguments[0]));
        Map<TopicPartition, End> ends = readEnds(result);
        Path directory = new Path(arguments[1]);
        String job = directory.getName();
        Receipts receipts = null;
        if (arguments.length == 4) {
            require(result.path("consistent").asBoolean(), "receipts prove nothing without a consistent failover");
            receipts = readReceipts(arguments[2], arguments[3], ends, job);
        }
        for (Path path : newestFirst(directory)) {
            CheckpointMetadata checkpoint = load(path);
            Optional<String> missing = missingInput(checkpoint, ends);
            if (missing.isEmpty() && receipts != null) {
                missing = missingOutput(checkpoint, job, receipts);
            }
            if (missing.isEmpty()) {
                System.out.println(verdict(checkpoint, receipts) + " " + path);
                return;
            }
            System.err.println(path.getName() + " does not fit: " + missing.get());
        }
        require(false, "no retained checkpoint fits; rebuild the job's state from its input");
    }

    private static String verdict(CheckpointMetadata checkpoint, Receipts receipts) {
        if (receipts == null) {
            return "OUTPUT_NOT_CHECKED";
        }
        return receipts.newestCheckpoint() == checkpoint.getCheckpointId() ? "MATCHES" : "REPEATS_OUTPUT";
    }

    private static Optional<String> missingInput(CheckpointMetadata checkpoint, Map<TopicPartition, End> ends)
            throws IOException {
        List<KafkaPartitionSplit> splits = new ArrayList<>();
        for (var operator : checkpoint.getOperatorStates()) {
            for (var subtask : operator.getStates()) {
                for (var handle : subtask.getManagedOperatorState()) {
                    splits.addAll(readSplits(handle));
                }
            }
        }
        for (var split : splits) {
            TopicPartition partition = split.getTopicPartition();
            require(ends.containsKey(partition), "the job reads " + partition + ", which the file of ends lacks");
            long end = ends.get(partition).intactBelow();
            if (split.getStartingOffset() > end) {
                return Optional.of("it has read " + partition + " up to " + split.getStartingOffset() + ", beyond " + end);
            }
        }
        return splits.isEmpty() ? Optional.of("it has no position of a KafkaSource") : Optional.empty();
    }

    private static Optional<String> missingOutput(CheckpointMetadata checkpoint, String job, Receipts receipts) {
        List<Receipt> expected = new ArrayList<>();
        for (var operator : checkpoint.getOperatorStates()) {
            if (operator.getOperatorUid().orElse("").startsWith("checkpoint-receipts-")) {
                for (int subtask = 0; subtask < operator.getParallelism(); subtask++) {
                    expected.add(new Receipt(job, checkpoint.getCheckpointId(), operator.getOperatorID() + "/" + subtask));
                }
            }
        }
        require(!expected.isEmpty(), "the job does not use CheckpointReceipts");
        if (receipts.intact().containsAll(expected)) {
            return Optional.empty();
        }
        return Optional.of("the destination lacks the results of at least one sink subtask");
    }

    private static Map<TopicPartition, End> readEnds(JsonNode result) {
        Map<TopicPartition, End> ends = new HashMap<>();
        for (JsonNode topic : result.required("ends")) {
            String name = topic.required("mirror_topic_name").asText();
            for (JsonNode partition : topic.required("partitions")) {
                long offset = partition.required("end_offset").asLong();
                End end = new End(offset, partition.path("first_left_out_offset").asLong(offset));
                ends.put(new TopicPartition(name, partition.required("partition").asInt()), end);
            }
        }
        return ends;
    }

    private static Receipts readReceipts(String topic, String clientFile, Map<TopicPartition, End> ends, String job)
            throws IOException {
        TopicPartition partition = new TopicPartition(topic, 0);
        require(ends.containsKey(partition), "the file of ends lacks the topic " + topic);
        require(!ends.containsKey(new TopicPartition(topic, 1)), "the topic " + topic + " must have one partition");
        End end = ends.get(partition);
        Properties properties = new Properties();
        try (var file = new FileInputStream(clientFile)) {
            properties.load(file);
        }
        properties.put("isolation.level", "read_committed");
        properties.put("enable.auto.commit", "false");
        properties.put("allow.auto.create.topics", "false");
        properties.put("auto.offset.reset", "earliest");
        Set<Receipt> intact = new HashSet<>();
        long newest = -1;
        String lastJob = null;
        try (var consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seekToBeginning(List.of(partition));
            Instant deadline = Instant.now().plus(READ_LIMIT);
            while (consumer.position(partition) < end.offset()) {
                require(Instant.now().isBefore(deadline), "the receipts could not be read up to offset " + end.offset());
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    // A filler has no value.
                    if (record.value() == null || record.offset() >= end.offset()) {
                        continue;
                    }
                    String[] words = record.value().split(" ");
                    require(words.length == 4 && words[0].equals("receipt"), "offset " + record.offset() + " has no receipt");
                    Receipt receipt = new Receipt(words[1], Long.parseLong(words[2]), words[3]);
                    lastJob = receipt.job();
                    if (lastJob.equals(job)) {
                        newest = Math.max(newest, receipt.checkpoint());
                    }
                    if (record.offset() < end.intactBelow()) {
                        intact.add(receipt);
                    }
                }
            }
        }
        require(lastJob != null, "the topic " + topic + " has no mirrored receipt");
        require(job.equals(lastJob), "the last receipt is from job " + lastJob + "; pass that job's directory");
        return new Receipts(intact, newest);
    }

    private static Iterable<Path> newestFirst(Path directory) throws IOException {
        FileSystem files = directory.getFileSystem();
        require(files.exists(directory), directory + " does not exist");
        TreeMap<Long, Path> completed = new TreeMap<>();
        for (var status : files.listStatus(directory)) {
            Path path = status.getPath();
            if (path.getName().matches("chk-\\d+") && files.exists(new Path(path, "_metadata"))) {
                completed.put(Long.parseLong(path.getName().substring("chk-".length())), path);
            }
        }
        require(!completed.isEmpty(), directory + " has no completed checkpoint; its name must be the job's id");
        return completed.descendingMap().values();
    }

    private static CheckpointMetadata load(Path path) throws IOException {
        try (var input = new DataInputStream(path.getFileSystem().open(new Path(path, "_metadata")))) {
            return Checkpoints.loadCheckpointMetadata(input, ChooseCheckpoint.class.getClassLoader(), path.toString());
        }
    }

    private static List<KafkaPartitionSplit> readSplits(OperatorStateHandle handle) throws IOException {
        List<KafkaPartitionSplit> splits = new ArrayList<>();
        var state = handle.getStateNameToPartitionOffsets().get("SourceReaderState");
        if (state == null) {
            return splits;
        }
        try (var stream = handle.openInputStream()) {
            DataInputStream input = new DataInputStream(stream);
            for (long offset : state.getOffsets()) {
                stream.seek(offset);
                byte[] bytes = input.readNBytes(input.readInt());
                splits.add(SimpleVersionedSerialization.readVersionAndDeSerialize(new KafkaPartitionSplitSerializer(), bytes));
            }
        } catch (IOException | IllegalArgumentException error) {
            throw new IOException("a source's state is unreadable, compressed, or not that of a KafkaSource", error);
        }
        return splits;
    }

    private static void require(boolean condition, String problem) {
        if (!condition) {
            System.err.println("error: " + problem);
            System.exit(1);
        }
    }
}
