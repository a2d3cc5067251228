import java.io.*;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * A producer at its defaults runs one transaction after another. Each has a record for three partitions, and an offset.
 *
 * <p>Each line of standard input describes one run, in tab-separated key=value pairs: bootstrap, topic, warm.ms and
 * window.ms. The program prints one JSON object with the milliseconds of each transaction in the window.
 */
public class TransactionLatency {
    static final long MS = 1_000_000;
    static final int PARTITIONS = 3;

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            var options = new HashMap<String, String>();
            for (String pair : line.split("\t")) options.put(pair.split("=", 2)[0], pair.split("=", 2)[1]);
            System.out.println("{\"ms\": " + run(options) + "}");
        }
    }

    static List<Double> run(Map<String, String> options) {
        String bootstrap = options.get("bootstrap"), topic = options.get("topic");
        var producing = Map.<String, Object>of("bootstrap.servers", bootstrap, "transactional.id", topic);
        var consuming = Map.<String, Object>of("bootstrap.servers", bootstrap, "group.id", topic);
        var source = new TopicPartition(topic, 0);
        var milliseconds = new ArrayList<Double>();
        try (var producer = new KafkaProducer<>(producing, new ByteArraySerializer(), new ByteArraySerializer());
                var consumer = new KafkaConsumer<>(consuming, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            producer.initTransactions();
            long startNs = System.nanoTime() + Long.parseLong(options.get("warm.ms")) * MS;
            long endNs = startNs + Long.parseLong(options.get("window.ms")) * MS, offset = 0;
            while (System.nanoTime() < endNs || milliseconds.isEmpty()) {
                long beganNs = System.nanoTime();
                producer.beginTransaction();
                for (int partition = 0; partition < PARTITIONS; partition++)
                    producer.send(new ProducerRecord<>(topic, partition, null, new byte[1000]));
                producer.sendOffsetsToTransaction(Map.of(source, new OffsetAndMetadata(++offset)), consumer.groupMetadata());
                producer.commitTransaction();
                if (beganNs >= startNs) milliseconds.add((double) (System.nanoTime() - beganNs) / MS);
            }
            if (consumer.committed(Set.of(source)).get(source).offset() != offset)
                throw new IllegalStateException("the last transaction's offset is not committed");
        }
        return milliseconds;
    }
}
