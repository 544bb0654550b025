import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;
import org.apache.flink.util.function.SerializableFunction;

/**
 * Adds one record, a receipt, to each transaction of an exactly-once KafkaSink. After a failover, the receipts show
 * which subtasks' results of a checkpoint the destination has. See docs/flink.md.
 */
public final class CheckpointReceipts<T> extends AbstractStreamOperator<T> implements OneInputStreamOperator<T, T> {
    private static final long serialVersionUID = 1L;

    private final SerializableFunction<String, T> toElement;

    private CheckpointReceipts(SerializableFunction<String, T> toElement) {
        this.toElement = toElement;
    }

    /**
     * Returns the stream for one sink. Flink refuses a sink with another parallelism than that of the results.
     *
     * @param name differs for each sink of the job
     * @param toElement wraps a receipt's text, which the sink must write as a value to the topic of the receipts
     */
    public static <T> DataStream<T> add(DataStream<T> results, String name, SerializableFunction<String, T> toElement) {
        return results.transform("Receipts", results.getType(), new CheckpointReceipts<>(toElement))
                .uid("checkpoint-receipts-" + name)
                .setParallelism(results.getParallelism())
                .forward();
    }

    @Override
    public void processElement(StreamRecord<T> element) {
        output.collect(element);
    }

    @Override
    public void prepareSnapshotPreBarrier(long checkpoint) {
        String job = getRuntimeContext().getJobInfo().getJobId().toString();
        int subtask = getRuntimeContext().getTaskInfo().getIndexOfThisSubtask();
        String text = "receipt " + job + " " + checkpoint + " " + getOperatorID() + "/" + subtask;
        output.collect(new StreamRecord<>(toElement.apply(text)));
    }
}
