import java.util.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * An idempotent and a transactional producer take turns at full speed, so that a machine's drift hits both alike.
 * Arguments: bootstrap, topic, turns of each. Prints the records a second of both, the idempotent one first.
 */
public class TransactionCost {
    static final long TURN_NS = 500_000_000, TRANSACTION_NS = 100_000_000;
    static final int WARM_TURNS = 2;

    final Producer<byte[], byte[]> producer;
    final ProducerRecord<byte[], byte[]> record;
    final boolean isTransactional;
    long records, spentNs;

    TransactionCost(String bootstrap, String topic, boolean isTransactional) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap, "batch.size", 262144));
        if (isTransactional) settings.put("transactional.id", topic);
        var value = new byte[1000];
        new Random(1).nextBytes(value);
        this.record = new ProducerRecord<>(topic, value);
        this.isTransactional = isTransactional;
        this.producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        if (isTransactional) producer.initTransactions();
    }

    public static void main(String[] arguments) {
        var both = List.of(new TransactionCost(arguments[0], arguments[1], false), new TransactionCost(arguments[0], arguments[1], true));
        for (int turn = -WARM_TURNS; turn < Integer.parseInt(arguments[2]); turn++) {
            if (turn == 0) both.forEach(each -> each.records = each.spentNs = 0);
            both.get(turn & 1).takeTurn();
            both.get(~turn & 1).takeTurn();
        }
        for (var each : both) {
            System.out.println(each.records * 1e9 / each.spentNs);
            each.producer.close();
        }
    }

    /** Ends when all is acknowledged. */
    void takeTurn() {
        long began = System.nanoTime();
        while (System.nanoTime() - began < TURN_NS) {
            if (isTransactional) producer.beginTransaction();
            sendFor(TRANSACTION_NS);
            if (isTransactional) producer.commitTransaction();
        }
        producer.flush();
        spentNs += System.nanoTime() - began;
    }

    void sendFor(long durationNs) {
        for (long end = System.nanoTime() + durationNs; System.nanoTime() < end; records++) {
            producer.send(record, TransactionCost::check);
        }
    }

    static void check(RecordMetadata place, Exception error) {
        if (error == null) return;
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
