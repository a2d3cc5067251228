import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.*;

/** A producer and a consumer at their defaults. Arguments and output are those of default_clients.py. */
public class DefaultClients {
    public static void main(String[] arguments) throws InterruptedException {
        String bootstrap = arguments[0], topic = arguments[1];
        new Thread(() -> consume(bootstrap, topic)).start();
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        while (true) {
            for (int partition = 0; partition < Integer.parseInt(arguments[2]); partition++) {
                producer.send(new ProducerRecord<>(topic, partition, null, "record"), (sent, error) ->
                    tell("producer", error == null ? "ok " + sent.partition() : "error " + error.getClass().getSimpleName()));
            }
            Thread.sleep(250);
        }
    }

    static void consume(String bootstrap, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", topic);
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            try {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> tell("consumer", "ok " + record.partition()));
            } catch (KafkaException error) {
                tell("consumer", "error " + error.getClass().getSimpleName());
            }
        }
    }

    static void tell(String client, String outcome) {
        System.out.printf(Locale.ROOT, "%.3f %s %s%n", System.currentTimeMillis() / 1000.0, client, outcome);
    }
}
