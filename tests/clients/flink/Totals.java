import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.CountDownLatch;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;

/**
 * A Flink job on a MiniCluster, set up as docs/flink.md says. It reads numbers from NAME-in, and writes each with the
 * running total of its key to NAME-out.
 *
 * <p>The arguments are NAME SITE BOOTSTRAP DIRECTORY [KEY=VALUE...]. The file "stop" in the directory ends the job with a
 * savepoint. The file "stall" keeps one of the two sink subtasks from committing its next checkpoint.
 */
public final class Totals {
    private static final int KEYS = 8;

    private Totals() {}

    public static void main(String[] arguments) throws Exception {
        String name = arguments[0];
        String site = arguments[1];
        String bootstrap = arguments[2];
        Path directory = Path.of(arguments[3]);
        Configuration configuration = new Configuration();
        configuration.setString("execution.checkpointing.interval", "3s");
        configuration.setString("execution.checkpointing.dir", directory.resolve("checkpoints").toUri().toString());
        configuration.setString("restart-strategy.type", "none");
        configuration.setString("pekko.ask.timeout", "2min");
        for (String key : new String[] {"rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"}) {
            configuration.setString(key, "127.0.0.1");
        }
        for (int index = 4; index < arguments.length; index++) {
            String[] setting = arguments[index].split("=", 2);
            configuration.setString(setting[0], setting[1]);
        }
        var environment = StreamExecutionEnvironment.createLocalEnvironment(2, configuration);
        var source = KafkaSource.<String>builder()
                .setBootstrapServers(bootstrap)
                .setTopics(name + "-in")
                .setGroupId(name)
                .setProperty("isolation.level", "read_committed")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        var serializer = KafkaRecordSerializationSchema.<String>builder()
                .setTopicSelector((String text) -> name + (text.startsWith("receipt ") ? "-receipts" : "-out"))
                .setValueSerializationSchema(new SimpleStringSchema())
                .build();
        var sink = KafkaSink.<String>builder()
                .setBootstrapServers(bootstrap)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(name + "-" + site)
                .setProperty("transaction.timeout.ms", "90000")
                .setRecordSerializer(serializer)
                .build();
        var results = environment.fromSource(source, WatermarkStrategy.noWatermarks(), "Input")
                .uid("source")
                .keyBy(number -> Long.parseLong(number) % KEYS, Types.LONG)
                .map(new Add())
                .uid("totals")
                .transform("Stall", Types.STRING, new Stall(directory.toString()));
        CheckpointReceipts.add(results, "out", text -> text).sinkTo(sink).uid("sink-" + site);

        var job = environment.executeAsync(name);
        var result = job.getJobExecutionResult();
        while (!result.isDone() && !Files.exists(directory.resolve("stop"))) {
            Thread.sleep(100);
        }
        if (!result.isDone()) {
            job.stopWithSavepoint(false, directory.resolve("savepoints").toUri().toString(), SavepointFormatType.CANONICAL);
        }
        result.get();
        System.exit(0);
    }

    private static final class Add extends RichMapFunction<String, String> {
        private static final long serialVersionUID = 1L;

        @Override
        public String map(String number) throws Exception {
            var total = getRuntimeContext().getState(new ValueStateDescriptor<>("total", Types.LONG));
            total.update(Long.parseLong(number) + (total.value() == null ? 0 : total.value()));
            return number + " " + total.value();
        }
    }

    /** Freezes the second subtask between its snapshot and its commit, and writes the file "split" after the first one's commit. */
    private static final class Stall extends AbstractStreamOperator<String> implements OneInputStreamOperator<String, String> {
        private static final long serialVersionUID = 1L;
        private static volatile long stalledCheckpoint = -1;

        private final String directory;

        Stall(String directory) {
            this.directory = directory;
        }

        @Override
        public void processElement(StreamRecord<String> element) {
            output.collect(element);
        }

        @Override
        public void prepareSnapshotPreBarrier(long checkpoint) {
            if (getRuntimeContext().getTaskInfo().getIndexOfThisSubtask() == 1 && Files.exists(Path.of(directory, "stall"))) {
                stalledCheckpoint = checkpoint;
                var mailbox = getContainingTask().getMailboxExecutorFactory().createExecutor(-1);
                mailbox.execute(() -> new CountDownLatch(1).await(), "stall");
            }
        }

        /** Flink notifies the operators of a chain from the last to the first, so the sink has committed by now. */
        @Override
        public void notifyCheckpointComplete(long checkpoint) throws Exception {
            super.notifyCheckpointComplete(checkpoint);
            if (checkpoint == stalledCheckpoint) {
                Files.writeString(Path.of(directory, "split"), "");
            }
        }
    }
}
