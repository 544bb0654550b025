import java.util.Map;

import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.AlterConfigPolicy;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Restricts topic configs as hosted Kafka services do. The prefix of a topic's name selects the restriction. */
public class TopicPolicy implements CreateTopicPolicy, AlterConfigPolicy {
    private static final long WEEK_MS = 604_800_000L;

    @Override
    public void validate(CreateTopicPolicy.RequestMetadata request) {
        check(request.topic(), request.configs());
    }

    @Override
    public void validate(AlterConfigPolicy.RequestMetadata request) {
        check(request.resource().name(), request.configs());
    }

    private static void check(String topic, Map<String, String> configs) {
        // This refusal names no key, so a client has to find the keys itself.
        if (topic.startsWith("segments") && (configs.containsKey("segment.bytes") || configs.containsKey("segment.ms"))) {
            throw new PolicyViolationException("A config is managed by the service.");
        }
        String retention = configs.get("retention.ms");
        if (topic.startsWith("capped") && retention != null
                && (Long.parseLong(retention) < 0 || Long.parseLong(retention) > WEEK_MS)) {
            throw new PolicyViolationException("retention.ms is limited to one week.");
        }
        // The value true is allowed, so that a test can prepare a topic with the wrong value.
        if (topic.startsWith("held") && "false".equals(configs.get("unclean.leader.election.enable"))) {
            throw new PolicyViolationException("Leader elections are managed by the service.");
        }
    }

    @Override
    public void configure(Map<String, ?> configs) {
    }

    @Override
    public void close() {
    }
}
